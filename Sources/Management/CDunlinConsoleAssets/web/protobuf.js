// Reads the wire format of Protocol Buffers.

const decoder = new TextDecoder();

export const dataView = (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);

/** The fields of one message, by number. Malformed input throws; an absent field is undefined. */
export class Protobuf {
  #fields = new Map();

  constructor(bytes) {
    let offset = 0;
    const varint = () => {
      if (bytes[offset] < 128) return bytes[offset++];
      let value = 0n;
      for (let shift = 0n; shift < 70n && offset < bytes.length; shift += 7n) {
        value |= BigInt(bytes[offset] & 127) << shift;
        if (bytes[offset++] < 128) return BigInt.asUintN(64, value);
      }
      throw new RangeError("unterminated integer");
    };
    const take = (length) => {
      if (offset + length > bytes.length) throw new RangeError("truncated field");
      return bytes.subarray(offset, (offset += length));
    };
    const readers = { 0: varint, 1: () => take(8), 2: () => take(Number(varint())), 5: () => take(4) };
    while (offset < bytes.length) {
      const tag = Number(varint());
      if (tag < 8 || !readers[tag % 8]) throw new RangeError("invalid tag");
      if (!this.#fields.has(tag)) this.#fields.set(tag, []);
      this.#fields.get(tag).push(readers[tag % 8]());
    }
  }

  #all(number, wireType) {
    return this.#fields.get(number * 8 + wireType) ?? [];
  }
  #last(number, wireType, convert) {
    const value = this.#all(number, wireType).at(-1);
    return value === undefined ? undefined : convert(value);
  }

  integer(number) {
    return this.#last(number, 0, BigInt);
  }
  number(number) {
    return this.#last(number, 0, Number);
  }
  boolean(number) {
    return this.#last(number, 0, Boolean);
  }
  float(number) {
    return this.#last(number, 5, (bytes) => dataView(bytes).getFloat32(0, true));
  }
  double(number) {
    return this.#last(number, 1, (bytes) => dataView(bytes).getFloat64(0, true));
  }
  string(number, limit) {
    return this.#last(number, 2, (bytes) => decoder.decode(bytes.subarray(0, limit)));
  }
  message(number) {
    return this.#last(number, 2, (bytes) => new Protobuf(bytes));
  }
  bytes(number) {
    return this.#all(number, 2).at(-1);
  }
  strings(number, limit) {
    return this.#all(number, 2).map((bytes) => decoder.decode(bytes.subarray(0, limit)));
  }
  /** Repeated integers below 128, packed or not. */
  codes(number) {
    return [...this.#all(number, 0).map(Number), ...this.#all(number, 2).flatMap((bytes) => [...bytes])];
  }
  *messages(number) {
    for (const bytes of this.#all(number, 2)) yield new Protobuf(bytes);
  }
}
