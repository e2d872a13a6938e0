"""Name the image that runs the programs. Any image with Python 3.11 or later can replace it."""

PYTHON = "library/python:3.13.17-slim-trixie"
"""The image's name in Docker Hub and in a mirror. A test keeps the tag equal to that in mesh/consul/versions.toml.

Take a new tag from library/python in github.com/docker-library/official-images. A digest would exclude mirrors that
store only some architectures.
"""

DEFAULT_IMAGE = f"docker.io/{PYTHON}"
