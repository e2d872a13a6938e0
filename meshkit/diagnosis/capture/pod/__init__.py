"""Capture packets in the gateway's pod. This package uses only the standard library, because it runs in the pod."""
