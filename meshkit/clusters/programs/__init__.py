"""Pack programs for pods, start them and reach them.

    program      declares a program's files, and packs them into a zip archive
    libraries    reads meshkit's copy of the libraries that programs import
    archive      packs and unpacks zip archives
    images       names the image that runs the programs
    specs        creates containers, pod templates and Jobs that follow the rules for all of meshkit's pods
    containers   adds an ephemeral container to a running pod, and finds out why a container doesn't start

A pod that meshkit creates mounts its program from a ConfigMap. Any other container with Python gets it through exec.
"""
