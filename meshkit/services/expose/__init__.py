"""Make ordinary Kubernetes Services available in other clusters, move their traffic and measure it.

Each namespace that serves or calls an exposed Service gets one Deployment of proxies. ``pod`` runs in their pods.
"""
