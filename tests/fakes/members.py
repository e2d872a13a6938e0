"""Create the StatefulSet of a headless Service."""


def create_stateful_set(name, replicas, port=5432, **spec):
    labels = {"app": name}
    container = {"name": "main", "image": "postgres:17", "ports": [{"name": "sql", "containerPort": port}]}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"serviceName": name, "replicas": replicas, "selector": {"matchLabels": labels}, "template": template} | spec
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": name, "namespace": "shop"},
        "spec": spec,
    }
