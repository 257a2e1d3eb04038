/// Describes all routes for machines, in the words of OpenAPI 3.1.
enum OpenAPI {
    static let document = #"""
        {
          "openapi": "3.1.0",
          "info": {
            "title": "Dunlin",
            "version": "1",
            "description": "Responses may gain fields. To stream /events, /log or /trace, send Accept: text/event-stream."
          },
          "servers": [{"url": "."}],
          "security": [{"token": []}, {}],
          "paths": {
            "/nodes": {
              "get": {
                "summary": "Get the status of every node.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items", "nodes"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/Status"}},
                            "nodes": {"$ref": "#/components/schemas/Missing"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/status": {
              "get": {
                "summary": "Get the status of one node.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Status"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                },
                "parameters": [
                  {"name": "node", "in": "query", "description": "Node name (default: this node).", "schema": {"type": "string"}}
                ]
              }
            },
            "/settings": {
              "get": {
                "summary": "Get a node's settings and the source of each value.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Settings"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                },
                "parameters": [
                  {"name": "node", "in": "query", "description": "Node name (default: this node).", "schema": {"type": "string"}}
                ]
              }
            },
            "/members": {
              "get": {
                "summary": "List the cluster members known to this node.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Members"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              },
              "delete": {
                "summary": "Remove a dead member that will not return from all reachable nodes.",
                "parameters": [
                  {"name": "name", "in": "query", "required": true, "description": "Member name.", "schema": {"type": "string"}}
                ],
                "responses": {
                  "200": {
                    "description": "The nodes listed in 'confirmed' have removed the member.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Forget"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/check": {
              "get": {
                "summary": "Check that all nodes have consistent data. Takes up to two seconds.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Check"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/drain": {
              "get": {
                "summary": "Check whether a node can be stopped safely, and which nodes would accept its clients.",
                "parameters": [
                  {"name": "node", "in": "query", "description": "Node name (default: this node).", "schema": {"type": "string"}}
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/DrainVerdict"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              },
              "post": {
                "summary": "Redirect a node's clients to other nodes and shut it down.",
                "parameters": [
                  {"name": "node", "in": "query", "description": "Node name (default: this node).", "schema": {"type": "string"}}
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Drain"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/clients": {
              "get": {
                "summary": "List connected clients and offline persistent sessions, ordered by node and client ID.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items", "nodes"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/Client"}},
                            "next": {"type": "string"},
                            "nodes": {"$ref": "#/components/schemas/Missing"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                },
                "parameters": [
                  {
                    "name": "search",
                    "in": "query",
                    "description": "A substring of the client ID, or a pattern with * or ? that must match the whole ID.",
                    "schema": {"type": "string"}
                  },
                  {
                    "name": "state",
                    "in": "query",
                    "description": "Return only clients in this state.",
                    "schema": {"enum": ["connected", "disconnected"]}
                  },
                  {
                    "name": "sort",
                    "in": "query",
                    "description": "Sort by this statistic in descending order. Sorted results are not paginated.",
                    "schema": {"enum": ["received", "sent", "queued", "dropped"]}
                  },
                  {"name": "node", "in": "query", "description": "Query only this node.", "schema": {"type": "string"}},
                  {
                    "name": "limit",
                    "in": "query",
                    "description": "Maximum number of clients to return.",
                    "schema": {"type": "integer", "minimum": 1, "maximum": 200, "default": 50}
                  },
                  {
                    "name": "after",
                    "in": "query",
                    "description": "Pagination cursor: the `next` value from the previous page.",
                    "schema": {"type": "string"}
                  }
                ]
              }
            },
            "/client": {
              "get": {
                "summary": "Get a client's details from the node that holds its connection or session.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["nodes"],
                          "properties": {
                            "client": {"$ref": "#/components/schemas/Client"},
                            "nodes": {"$ref": "#/components/schemas/Missing"},
                            "details": {"$ref": "#/components/schemas/ClientDetails"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                },
                "parameters": [
                  {
                    "name": "id",
                    "in": "query",
                    "required": true,
                    "description": "The client identifier.",
                    "schema": {"type": "string"}
                  }
                ]
              },
              "delete": {
                "summary": "Disconnect a client.",
                "parameters": [
                  {
                    "name": "id",
                    "in": "query",
                    "required": true,
                    "description": "The client identifier.",
                    "schema": {"type": "string"}
                  },
                  {
                    "name": "keep-out",
                    "in": "query",
                    "description": "Ban the client ID for this many seconds; 0 lifts the ban.",
                    "schema": {"type": "integer", "minimum": 0, "maximum": 86400}
                  },
                  {
                    "name": "session",
                    "in": "query",
                    "description": "Also delete the client's session and queued messages.",
                    "schema": {"enum": ["end"]}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["found", "nodes"],
                          "properties": {
                            "found": {"type": "array", "items": {"type": "string"}},
                            "nodes": {"$ref": "#/components/schemas/Missing"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/access": {
              "get": {
                "summary": "Check whether a connected client may publish to a topic or subscribe to a filter.",
                "parameters": [
                  {
                    "name": "id",
                    "in": "query",
                    "required": true,
                    "description": "The client identifier.",
                    "schema": {"type": "string"}
                  },
                  {"name": "publish", "in": "query", "description": "A topic.", "schema": {"type": "string"}},
                  {"name": "subscribe", "in": "query", "description": "A topic filter.", "schema": {"type": "string"}}
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["access"],
                          "properties": {"access": {"enum": ["allowed", "denied", "undecided"]}}
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/subscriptions": {
              "get": {
                "summary": "List subscribers. Specify either topic or filter.",
                "parameters": [
                  {
                    "name": "topic",
                    "in": "query",
                    "description": "Return clients with a subscription that matches this topic.",
                    "schema": {"type": "string"}
                  },
                  {
                    "name": "filter",
                    "in": "query",
                    "description": "Return clients subscribed to exactly this filter.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items", "nodes"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/Receiver"}},
                            "nodes": {"$ref": "#/components/schemas/Missing"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/topics": {
              "get": {
                "summary": "List one level of the retained topic tree.",
                "parameters": [
                  {
                    "name": "under",
                    "in": "query",
                    "description": "Parent topic. Omit it to list the top level.",
                    "schema": {"type": "string"}
                  },
                  {
                    "name": "limit",
                    "in": "query",
                    "description": "Maximum number of items to return.",
                    "schema": {"type": "integer", "minimum": 1, "maximum": 1000, "default": 100}
                  },
                  {
                    "name": "after",
                    "in": "query",
                    "description": "Pagination cursor: the `next` value from the previous page.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/Level"}},
                            "next": {"type": "string"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/retained": {
              "get": {
                "summary": "List retained messages with the first 256 bytes of each payload.",
                "parameters": [
                  {
                    "name": "filter",
                    "in": "query",
                    "description": "A topic filter.",
                    "schema": {"type": "string", "default": "#"}
                  },
                  {
                    "name": "limit",
                    "in": "query",
                    "description": "Maximum number of items to return.",
                    "schema": {"type": "integer", "minimum": 1, "maximum": 1000, "default": 100}
                  },
                  {
                    "name": "after",
                    "in": "query",
                    "description": "Pagination cursor: the `next` value from the previous page.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/RetainedMessage"}},
                            "next": {"type": "string"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/message": {
              "get": {
                "summary": "Get the raw payload of a retained message.",
                "parameters": [
                  {
                    "name": "topic",
                    "in": "query",
                    "required": true,
                    "description": "The topic.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {"description": "The payload.", "content": {"application/octet-stream": {"schema": {}}}},
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              },
              "delete": {
                "summary": "Delete a retained message from all nodes.",
                "parameters": [
                  {
                    "name": "topic",
                    "in": "query",
                    "required": true,
                    "description": "The topic.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["deleted"],
                          "properties": {"deleted": {"type": "integer"}}
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/events": {
              "get": {
                "summary": "List recent client and cluster membership events.",
                "parameters": [
                  {
                    "name": "client",
                    "in": "query",
                    "description": "Return only events for this client ID.",
                    "schema": {"type": "string"}
                  },
                  {"name": "node", "in": "query", "description": "Query only this node.", "schema": {"type": "string"}},
                  {
                    "name": "limit",
                    "in": "query",
                    "description": "Maximum number of items to return.",
                    "schema": {"type": "integer", "minimum": 1, "maximum": 1000, "default": 100}
                  },
                  {
                    "name": "after",
                    "in": "query",
                    "description": "Pagination cursor: the `next` value from the previous page.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items", "nodes", "next"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/Event"}},
                            "next": {"type": "string"},
                            "nodes": {"$ref": "#/components/schemas/Missing"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/log": {
              "get": {
                "summary": "List recent log lines.",
                "parameters": [
                  {
                    "name": "search",
                    "in": "query",
                    "description": "Return only lines that contain this text.",
                    "schema": {"type": "string"}
                  },
                  {"name": "node", "in": "query", "description": "Query only this node.", "schema": {"type": "string"}},
                  {
                    "name": "limit",
                    "in": "query",
                    "description": "Maximum number of items to return.",
                    "schema": {"type": "integer", "minimum": 1, "maximum": 1000, "default": 100}
                  },
                  {
                    "name": "after",
                    "in": "query",
                    "description": "Pagination cursor: the `next` value from the previous page.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items", "nodes", "next"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/LogLine"}},
                            "next": {"type": "string"},
                            "nodes": {"$ref": "#/components/schemas/Missing"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/trace": {
              "get": {
                "summary": "Trace a client's MQTT packets. The first request starts the trace.",
                "parameters": [
                  {
                    "name": "id",
                    "in": "query",
                    "required": true,
                    "description": "The client identifier.",
                    "schema": {"type": "string"}
                  },
                  {
                    "name": "after",
                    "in": "query",
                    "description": "Pagination cursor: the `next` value from the previous page.",
                    "schema": {"type": "string"}
                  }
                ],
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {
                      "application/json": {
                        "schema": {
                          "type": "object",
                          "required": ["items", "nodes", "next"],
                          "properties": {
                            "items": {"type": "array", "items": {"$ref": "#/components/schemas/Packet"}},
                            "next": {"type": "string"},
                            "nodes": {"$ref": "#/components/schemas/Missing"}
                          }
                        }
                      }
                    }
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/session": {
              "get": {
                "summary": "Get the caller's user name and permission.",
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Login"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              },
              "post": {
                "summary": "Log in and obtain a bearer token.",
                "requestBody": {
                  "required": true,
                  "content": {
                    "application/json": {
                      "schema": {
                        "type": "object",
                        "required": ["user", "password"],
                        "properties": {"user": {"type": "string"}, "password": {"type": "string"}}
                      }
                    }
                  }
                },
                "responses": {
                  "200": {
                    "description": "Success.",
                    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Login"}}}
                  },
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              },
              "delete": {
                "summary": "Log out, revoking the login token sent with this request.",
                "responses": {
                  "200": {"description": "Success.", "content": {"application/json": {"schema": {"type": "object"}}}},
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            },
            "/openapi.json": {
              "get": {
                "summary": "Get this OpenAPI document.",
                "responses": {
                  "200": {"description": "Success.", "content": {"application/json": {"schema": {"type": "object"}}}},
                  "default": {"$ref": "#/components/responses/Problem"}
                }
              }
            }
          },
          "components": {
            "securitySchemes": {
              "token": {"type": "http", "scheme": "bearer"}
            },
            "responses": {
              "Problem": {
                "description": "Error details (RFC 9457).",
                "content": {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
              }
            },
            "schemas": {
              "Settings": {
                "type": "object",
                "required": ["node", "settings"],
                "properties": {
                  "node": {"type": "string"},
                  "settings": {
                    "type": "array",
                    "items": {
                      "type": "object",
                      "required": ["setting"],
                      "properties": {
                        "setting": {"type": "string"}, "value": {"type": "string"}, "from": {"type": "string"}
                      }
                    }
                  }
                }
              },
              "Problem": {
                "type": "object",
                "required": ["type", "title", "detail"],
                "properties": {"type": {"type": "string"}, "title": {"type": "string"}, "detail": {"type": "string"}}
              },
              "Forget": {
                "type": "object",
                "required": ["node", "member", "confirmed", "nodes"],
                "properties": {
                  "node": {"type": "string"},
                  "member": {"type": "string"},
                  "confirmed": {"type": "array", "items": {"type": "string"}},
                  "nodes": {"$ref": "#/components/schemas/Missing"}
                }
              },
              "Missing": {
                "description": "Nodes whose data is missing from the response, with the reason.",
                "type": "array",
                "items": {
                  "type": "object",
                  "required": ["name", "answer"],
                  "properties": {"name": {"type": "string"}, "answer": {"enum": ["silent", "unlinked", "old", "failed"]}}
                }
              },
              "Client": {
                "type": "object",
                "required": [
                  "node",
                  "id",
                  "user",
                  "address",
                  "listener",
                  "version",
                  "state",
                  "connected_since",
                  "disconnected_since",
                  "queued_messages"
                ],
                "properties": {
                  "node": {"type": "string"},
                  "id": {"type": "string"},
                  "user": {"type": ["string", "null"]},
                  "address": {"type": ["string", "null"]},
                  "listener": {"type": ["string", "null"]},
                  "version": {"type": ["string", "null"]},
                  "state": {"enum": ["connected", "disconnected"]},
                  "connected_since": {"type": ["string", "null"]},
                  "disconnected_since": {"type": ["string", "null"]},
                  "queued_messages": {"type": "integer"},
                  "traffic": {"$ref": "#/components/schemas/Traffic"}
                }
              },
              "Status": {
                "type": "object",
                "required": ["node", "broker"],
                "properties": {
                  "node": {
                    "type": "object",
                    "required": ["name", "release", "uptime_seconds", "boot_epoch", "accepts_clients", "listeners"],
                    "properties": {
                      "name": {"type": "string"},
                      "release": {"type": "string"},
                      "uptime_seconds": {"type": "integer"},
                      "boot_epoch": {"type": "integer"},
                      "accepts_clients": {"type": "boolean"},
                      "rejected": {"type": "boolean"},
                      "certificate_expiry": {"type": "object", "additionalProperties": {"type": "integer"}},
                      "listeners": {"type": "object", "additionalProperties": {"type": "string"}}
                    }
                  },
                  "broker": {
                    "type": "object",
                    "required": [
                      "clients_connected",
                      "clients_disconnected",
                      "subscriptions",
                      "retained_messages",
                      "queued_messages",
                      "dropped",
                      "errors",
                      "refused",
                      "limits"
                    ],
                    "properties": {
                      "clients_connected": {"type": "integer"},
                      "clients_disconnected": {"type": "integer"},
                      "subscriptions": {"type": "integer"},
                      "retained_messages": {"type": "integer"},
                      "queued_messages": {"type": "integer"},
                      "dropped": {"type": "object", "additionalProperties": {"type": "integer"}},
                      "errors": {"type": "object", "additionalProperties": {"type": "integer"}},
                      "refused": {"type": "object", "additionalProperties": {"type": "integer"}},
                      "limits": {"type": "object", "additionalProperties": {"type": "integer"}}
                    }
                  },
                  "storage": {
                    "type": "object",
                    "required": ["failing", "writes"],
                    "properties": {"failing": {"type": "boolean"}, "writes": {"type": "integer"}}
                  },
                  "gossip": {
                    "type": "object",
                    "required": ["members", "health_score", "counters"],
                    "properties": {
                      "members": {"type": "object", "additionalProperties": {"type": "integer"}},
                      "health_score": {"type": "integer"},
                      "counters": {"type": "object", "additionalProperties": {"type": "integer"}}
                    }
                  },
                  "links": {
                    "type": "object",
                    "required": ["peers"],
                    "properties": {
                      "peers": {
                        "type": "array",
                        "items": {
                          "type": "object",
                          "required": ["name", "state"],
                          "properties": {
                            "name": {"type": "string"},
                            "state": {"enum": ["connected", "connecting", "unlinked"]}
                          }
                        }
                      }
                    }
                  },
                  "replicas": {"type": "object"}
                },
                "description": "Same format as `node status --json`."
              },
              "Members": {
                "type": "object",
                "required": ["node", "health_score", "members"],
                "properties": {
                  "node": {"type": "string"},
                  "health_score": {"type": "integer"},
                  "members": {
                    "type": "array",
                    "items": {
                      "type": "object",
                      "required": ["name", "address", "state", "incarnation", "tags"],
                      "properties": {
                        "name": {"type": "string"},
                        "address": {"type": "string"},
                        "state": {"type": "string"},
                        "incarnation": {"type": "integer"},
                        "round_trip_ms": {"type": "number"},
                        "tags": {"type": "object", "additionalProperties": {"type": "string"}}
                      }
                    }
                  }
                },
                "description": "Same format as `node members --json`."
              },
              "Check": {
                "type": "object",
                "required": ["node", "equal", "retained_messages", "differences_count", "differences"],
                "properties": {
                  "node": {"type": "string"},
                  "equal": {"type": "boolean"},
                  "retained_messages": {"type": "integer"},
                  "differences_count": {"type": "integer"},
                  "differences": {
                    "type": "array",
                    "items": {
                      "type": "object",
                      "required": ["kind", "node", "message"],
                      "properties": {"kind": {"type": "string"}, "node": {"type": "string"}, "message": {"type": "string"}}
                    }
                  }
                },
                "description": "Same format as `node check --json`."
              },
              "Traffic": {
                "type": "object",
                "required": ["received_messages", "received_bytes", "sent_bytes", "dropped_messages"],
                "properties": {
                  "received_messages": {"type": "number"},
                  "received_bytes": {"type": "number"},
                  "sent_bytes": {"type": "number"},
                  "dropped_messages": {"type": "integer"}
                }
              },
              "ClientDetails": {
                "type": "object",
                "required": ["queued_bytes", "unacknowledged_messages", "subscription_count", "subscriptions"],
                "properties": {
                  "keep_alive_seconds": {"type": "integer"},
                  "session_expiry_seconds": {"type": "integer"},
                  "queued_bytes": {"type": "integer"},
                  "unacknowledged_messages": {"type": "integer"},
                  "will": {"type": "string"},
                  "subscription_count": {"type": "integer"},
                  "subscriptions": {
                    "type": "array",
                    "items": {
                      "type": "object",
                      "required": ["filter", "qos"],
                      "properties": {"filter": {"type": "string"}, "qos": {"type": "integer"}}
                    }
                  }
                }
              },
              "DrainVerdict": {
                "type": "object",
                "required": ["node", "possible", "reasons", "clients", "away", "servers"],
                "properties": {
                  "node": {"type": "string"},
                  "possible": {"type": "boolean"},
                  "reasons": {"type": "array", "items": {"type": "string"}},
                  "clients": {"type": "integer"},
                  "away": {"type": "integer"},
                  "servers": {"type": "array", "items": {"type": "string"}}
                }
              },
              "Drain": {
                "type": "object",
                "required": ["node", "clients", "servers"],
                "properties": {"node": {"type": "string"}, "clients": {"type": "integer"}, "servers": {"type": "integer"}}
              },
              "Receiver": {
                "type": "object",
                "required": ["node", "client", "filters"],
                "properties": {
                  "node": {"type": "string"},
                  "client": {"type": "object"},
                  "filters": {"type": "array", "items": {"type": "string"}}
                }
              },
              "Level": {
                "type": "object",
                "required": ["name", "topic", "message", "levels"],
                "properties": {
                  "name": {"type": "string"},
                  "topic": {"type": "string"},
                  "message": {"type": "boolean"},
                  "levels": {"type": "boolean"}
                }
              },
              "RetainedMessage": {
                "type": "object",
                "required": ["topic", "published", "qos", "payload_size"],
                "properties": {
                  "topic": {"type": "string"},
                  "published": {"type": "string"},
                  "qos": {"type": "integer"},
                  "payload": {"type": "string"},
                  "payload_base64": {"type": "string"},
                  "payload_size": {"type": "integer"},
                  "expiry_seconds": {"type": "integer"}
                }
              },
              "Event": {
                "type": "object",
                "required": ["node", "time", "kind", "text"],
                "properties": {
                  "node": {"type": "string"},
                  "time": {"type": "string"},
                  "kind": {"type": "string"},
                  "client": {"type": "string"},
                  "text": {"type": "string"}
                }
              },
              "LogLine": {
                "type": "object",
                "required": ["node", "line"],
                "properties": {"node": {"type": "string"}, "line": {"type": "string"}}
              },
              "Packet": {
                "type": "object",
                "required": ["node", "time", "direction", "type", "size"],
                "properties": {
                  "node": {"type": "string"},
                  "time": {"type": "string"},
                  "direction": {"enum": ["in", "out"]},
                  "type": {"type": "string"},
                  "size": {"type": "integer"},
                  "packet_id": {"type": "integer"},
                  "topic": {"type": "string"},
                  "qos": {"type": "integer"},
                  "retain": {"type": "boolean"},
                  "dup": {"type": "boolean"},
                  "payload": {"type": "string"},
                  "payload_base64": {"type": "string"},
                  "payload_size": {"type": "integer"},
                  "text": {"type": "string"}
                }
              },
              "Login": {
                "type": "object",
                "required": ["right"],
                "properties": {
                  "token": {"type": "string"},
                  "user": {"type": "string"},
                  "right": {"enum": ["metrics", "view", "operate"]},
                  "seconds": {"type": "integer"}
                }
              }
            }
          }
        }
        """#
}
