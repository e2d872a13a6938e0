"""Run Kubernetes clusters in network namespaces of this machine, connected by an emulated WAN.

``toolchain`` also supplies programs such as Helm to the other packages.

May import: base.
"""
