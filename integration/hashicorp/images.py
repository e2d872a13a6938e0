"""Check that the clusters can run all images of the chart, by starting a pod for each image.

This also pulls the images, so that pulling doesn't affect measured times.
"""

from __future__ import annotations

import json
import os
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from hashicorp.given import WITHOUT_IMAGES
from hashicorp.pair import Official, wait_for

from meshkit.mesh.consul.mesh_images import ENVOY, PYTHON

NAMESPACE = "official-images"
PULLED_S = 600.0
FAILURES = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull")


def ensure(official: Official) -> None:
    """Skip all tests if an image can't run, with the reason for each image. In CI, fail them."""
    wanted = (*official.images().values(), official.own_image(ENVOY), official.own_image(PYTHON))
    with ThreadPoolExecutor() as pool:
        missing = [
            text for texts in pool.map(lambda name: _missing(official, name, wanted), official.names) for text in texts
        ]
    if missing:
        stop = pytest.fail if os.environ.get("CI") else pytest.skip
        stop("\n  ".join(["images of the chart can't be had:", *missing, WITHOUT_IMAGES]))


def _missing(official: Official, context: str, wanted: tuple[str, ...]) -> list[str]:
    """Return the cluster, the image and the reason for each image that can't run."""
    pods = {f"image-{number}": _pod(f"image-{number}", image) for number, image in enumerate(wanted)}
    document = {"apiVersion": "v1", "kind": "List", "items": list(pods.values())}
    official.kubectl(context, "create", "namespace", NAMESPACE)
    try:
        official.kubectl(context, "-n", NAMESPACE, "apply", "-f", "-", text=json.dumps(document))
        states: dict[str, str] = {}

        def told() -> bool:
            items = official.get(context, "-n", NAMESPACE, "pods")["items"]
            states.update({item["metadata"]["name"]: _state(item) for item in items})
            return len(states) == len(pods) and all(states.values())

        wait_for(told, f"{context} to have images or to fail at it", PULLED_S)
    finally:
        official.kubectl(context, "delete", "namespace", NAMESPACE)
    return [
        f"{context}: {image}: {states[name]}"
        for name, image in zip(pods, wanted, strict=True)
        if states[name] != "runs"
    ]


def _state(pod: dict[str, Any]) -> str:
    """Return ``runs``, the reason why the image can't run, or an empty string if the result is not known yet."""
    for status in pod["status"].get("containerStatuses", ()):
        waiting = status["state"].get("waiting") or {}
        if waiting.get("reason") in FAILURES:
            return str(waiting.get("message") or waiting["reason"])
        # The image may not contain this program. The error shows that the image was pulled.
        if status.get("imageID") or "terminated" in status["state"]:
            return "runs"
    return ""


def _pod(name: str, image: str) -> dict[str, Any]:
    container = {"name": "main", "image": image, "command": ["/bin/true"], "imagePullPolicy": "IfNotPresent"}
    spec = {"containers": [container], "restartPolicy": "Never", "terminationGracePeriodSeconds": 0}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
