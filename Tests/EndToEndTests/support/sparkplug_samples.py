"""Sparkplug B payloads, encoded by the protobuf library with the schema and value encoders of pysparkplug 0.6.1."""

from base64 import b64decode

# One metric of every data type.
ALL_TYPES: bytes = b64decode(
    "CKjv7OX0MRILCgRJbnQ4IAFQgAESDQoFSW50MTYgAlCAgAISDwoFSW50MzIgA1CAgICACBIUCgVJbnQ2NCAEWICAgICAgICAgAESDAoFVUludDgg"
    "BVD/ARIOCgZVSW50MTYgBlD//wMSEAoGVUludDMyIAdQ/////w8SFQoGVUludDY0IAhY////////////ARIOCgVGbG9hdCAJZZqZrUESEwoGRG91"
    "YmxlIAppmpmZmZmZub8SDQoHQm9vbGVhbiALcAESDgoGU3RyaW5nIAx6AsOkEhMKCERhdGVUaW1lIA1YqO/s5fQxEjUKBFRleHQgDnorPGltZyBz"
    "cmM9eCBvbmVycm9yPSJkb2N1bWVudC50aXRsZT0xIj4mYW1wOxINCgRVVUlEIA96AzEtMhIOCgVCeXRlcyARggECAP8SFgoERmlsZSASQgcqBWEu"
    "YmluggECMTISEgoJSW50OEFycmF5IBaCAQKAgBIVCgpJbnQxNkFycmF5IBeCAQQAgACAEhkKCkludDMyQXJyYXkgGIIBCAAAAIAAAACAEiEKCklu"
    "dDY0QXJyYXkgGYIBEAAAAAAAAACAAAAAAAAAAIASEwoKVUludDhBcnJheSAaggEC//8SFgoLVUludDE2QXJyYXkgG4IBBP////8SGgoLVUludDMy"
    "QXJyYXkgHIIBCP//////////EiIKC1VJbnQ2NEFycmF5IB2CARD/////////////////////EhkKCkZsb2F0QXJyYXkgHoIBCJqZrUGama1BEiIK"
    "C0RvdWJsZUFycmF5IB+CARCamZmZmZm5v5qZmZmZmbm/EhkKDEJvb2xlYW5BcnJheSAgggEGCQAAAICAEhgKC1N0cmluZ0FycmF5ICGCAQbDpADD"
    "pAASJAoNRGF0ZVRpbWVBcnJheSAiggEQqDe7TI8BAACoN7tMjwEAABIwCgdiYXRjaGVzIBCKASIIAhIDbG90EgZvZmZzZXQYDBgBIg0KAzIBQQoG"
    "CP3///8PEioKBW1vdG9yIBOSAR4SCAoCb24gC3AAGgsKBXBvbGVzEAMYBCIFTW90b3ISUAoJX19wcm90b19fIAMoATgBSj0KA3NldAoEbGlzdBIW"
    "CBRKEgoDbG93EgsICjEAAAAAAAD4PxIYCBVSFAoSCgNsb3cSCwgKMQAAAAAAAPg/GAA="
)
# Declares alias 0 as an Int16 in °C, with markup as its name.
BIRTH: bytes = b64decode(
    "CKjv7OX0MRJJCis8aW1nIHNyYz14IG9uZXJyb3I9ImRvY3VtZW50LnRpdGxlPTEiPiZhbXA7EAAgAkoSCgdlbmdVbml0EgcIDEIDwrBDUPv/AxgA"
)
# Alias 0 is -7, without a name or type.
DATA: bytes = b64decode("CKjv7OX0MRIGEABQ+f8DGAE=")
# Declares alias 0 as the UInt16 "speed".
REBIRTH: bytes = b64decode("CKjv7OX0MRINCgVzcGVlZBAAIAZQARgA")
