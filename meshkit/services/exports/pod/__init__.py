"""The controller of ServiceExports. It runs in a pod, and needs only the standard library."""
