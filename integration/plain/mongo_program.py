"""Send the command in the first argument, which is JSON, to the MongoDB server on localhost. Print the raw reply."""

import json
import socket
import struct
import sys


def encode(document):
    body = b"".join(encode_element(str(name).encode() + b"\0", value) for name, value in document.items())
    return struct.pack("<i", len(body) + 5) + body + b"\0"


def encode_element(name, value):
    if isinstance(value, dict):
        return b"\x03" + name + encode(value)
    if isinstance(value, list):
        return b"\x04" + name + encode(dict(enumerate(value)))
    if isinstance(value, str):
        return b"\x02" + name + struct.pack("<i", len(value) + 1) + value.encode() + b"\0"
    return b"\x10" + name + struct.pack("<i", value)


if __name__ == "__main__":
    message = bytes(5) + encode(json.loads(sys.argv[1]) | {"$db": "admin"})
    with socket.create_connection(("127.0.0.1", 27_017)) as connection:
        connection.sendall(struct.pack("<4i", len(message) + 16, 1, 0, 2013) + message)
        sys.stdout.buffer.write(connection.recv(65_536))
