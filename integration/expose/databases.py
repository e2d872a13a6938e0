"""Paste the commands of the guide to databases, and remove what they create."""

import json
import re
from pathlib import Path

from pasting.shell import paste

GUIDES = Path(__file__).parents[2] / "docs/guides"
GUIDE = (GUIDES / "databases.md").read_text()
EXPOSE, START_ETCD, SCALE = re.findall(r"(?s)```sh\n(.*?)```", GUIDE)
REDIS_CLUSTER, REDIS_REPLICA, REDIS_SENTINEL = re.findall(r"(?s)```conf\n(.*?)```", GUIDE)


def rename(text, *datacenters):
    """Replace the guide's clusters aks, eks and gke."""
    names = dict(zip(("aks", "eks", "gke"), datacenters, strict=False))
    return re.sub(r"\b(aks|eks|gke)\b", lambda found: names[found[0]], text)


def run_block(lab, block, *datacenters):
    """Run a block of the guide, and return its output."""
    done = paste(lab, f"set -e -o pipefail\n{rename(block, *datacenters)}")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def remove(lab, namespace, *contexts):
    """Delete a namespace and its exposures."""
    for each in json.loads(lab.meshkit("expose", "list", "-o", "json").stdout):
        if each["namespace"] == namespace:
            lab.meshkit("expose", "delete", each["name"], "--yes")
    for context in contexts:
        lab.kubectl(context, "delete", "namespace", namespace, "--ignore-not-found")
