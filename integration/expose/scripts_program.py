"""Play the seeded scripts of integration/datapath in a pod. Print each seed with what this end has received.

Without arguments, this is the server. The client takes a host and the arguments of a ``range`` of seeds, and plays
up to PLAYERS scripts at once.
"""

import json
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from datapath.tcp_scripts import create_script, play_side

PORT = 8080
PLAYERS = 100
SEED_BYTES = 2
TIMEOUT_S = 300
STARTED = Path("started")
"""The server creates a file in this folder for each script that has reached it."""

PACED_SEEDS = range(1000, 1500)
PACE_S = 0.25
"""These scripts connect at once, but start one after another. So they run before, during and after an outage."""


def create_lab_script(seed):
    if seed in PACED_SEEDS[::10]:
        return create_script(seed, 5_000_000)
    return create_script(seed, 20_000_000 if seed < 3 else 0)


def play_and_print(connection, seed, side):
    if seed in PACED_SEEDS:
        time.sleep(seed % PLAYERS * PACE_S)
    sys.stdout.write(json.dumps([seed, play_side(connection, side)]) + "\n")


def call(seed):
    connection = socket.create_connection((sys.argv[1], PORT), TIMEOUT_S)
    connection.sendall(seed.to_bytes(SEED_BYTES))
    play_and_print(connection, seed, create_lab_script(seed)[0])


def serve(connection):
    if first_bytes := connection.recv(SEED_BYTES, socket.MSG_WAITALL):  # test connections send nothing
        seed = int.from_bytes(first_bytes)
        (STARTED / str(seed)).touch()
        play_and_print(connection, seed, create_lab_script(seed)[1])


if __name__ == "__main__":
    with ThreadPoolExecutor(PLAYERS) as pool:
        if sys.argv[1:]:
            list(pool.map(call, range(*map(int, sys.argv[2:]))))
        else:
            STARTED.mkdir()
            listener = socket.create_server(("", PORT))
            while True:
                pool.submit(serve, listener.accept()[0])
