"""The program that runs in the source pod. It shares the pod's memory, so it loads h2 only for HTTP/2."""
