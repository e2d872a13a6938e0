"""Run a site for each file in the arguments, with real relays that share this process's memory until they differ.

The first argument is the port of the offer ``files``. Site number N listens on 127.1.0.N. All end with this process.
"""

from __future__ import annotations

import multiprocessing
import os
import sys
import threading
from pathlib import Path

from meshkit.services.sites import site_arguments
from meshkit.services.sites.pod.site_contract import Offer
from meshkit.services.sites.pod.site_files import SiteOptions
from meshkit.services.sites.pod.site_relay import Site


def run(number: int, path: Path, port: int, parent: int) -> None:
    """Run one site, until the pipe of the parent closes."""

    def watch() -> None:
        os.read(parent, 1)
        os._exit(0)

    threading.Thread(target=watch, daemon=True).start()
    options = SiteOptions({"files": Offer("127.0.0.1", port)}, host=f"127.1.0.{number}")
    Site(site_arguments.read_file(path), options, "simulated", lambda _: None).run()


if __name__ == "__main__":
    for position, name in enumerate(sys.argv[2:], 1):
        arguments = (position, Path(name), int(sys.argv[1]), os.dup(sys.stdin.fileno()))
        multiprocessing.get_context("fork").Process(target=run, args=arguments).start()
