"""Pack programs for pods, start them and reach them.

    program      declares a program's files, and packs them into a zip archive
    source       removes comments and docstrings from meshkit's modules
    libraries    reads meshkit's copy of the libraries that programs import
    archive      writes zip archives, and ``deflate`` compresses their files, with the same bytes on every machine
    specs        creates containers, pod templates and Jobs that follow the rules for all of meshkit's pods
    containers   adds an ephemeral container to a running pod, and finds out why a container doesn't start
    inside       is a library for the programs, and imports only the standard library

A pod that meshkit creates mounts its program from a ConfigMap. Any other container with Python gets it through exec.
"""
