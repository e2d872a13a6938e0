"""Quote the line of a log that concerns a finding."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import Manifest, get_containers, get_name
from meshkit.base.redaction import redact, shorten
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.common.log_lines import HIDDEN, PROBLEM
from meshkit.diagnosis.trace.common.pod_history import Restart
from meshkit.diagnosis.trace.engine.cause import Conclusion

RECENT_MINUTES = 2
MAX_PODS = 3
MAX_LENGTH = 300


def clean(line: str) -> str:
    """Return a short, printable line without secrets and without the queries of URLs."""
    return shorten(HIDDEN.sub("", " ".join(redact(line).split())), MAX_LENGTH)


def quote_problem(  # noqa: PLR0913 - the filters, and a fix for each result
    kube: Kube,
    pods: Sequence[Manifest],
    subject: str = "",
    *,
    skipped: Collection[str] = (),
    fix: str = "",
    otherwise: str = "",
) -> Conclusion | None:
    """Return the latest recent error that matches the pattern ``subject``, except in ``skipped`` containers.

    ``fix`` applies only if there is such an error, and ``otherwise`` if the logs are empty.
    """
    found = []
    has_log = False
    for pod in pods[:MAX_PODS]:
        for container in {each["name"] for each in get_containers(pod)}.difference(skipped):
            log = kube.history(get_name(pod), pod["metadata"]["namespace"], container, 60 * RECENT_MINUTES)
            has_log = has_log or bool(log)
            lines = [each for each in log.splitlines() if PROBLEM.search(each) and re.search(subject, each)]
            found += [(line, get_name(pod)) for line in lines[-1:]]
    if found:
        line, name = max(found)  # each line starts with its time
        return Conclusion(f"pod {name} logged: {clean(line.partition(' ')[2])}", fix)
    if not pods:
        return None
    *first, last = map(get_name, pods[:MAX_PODS])
    names = f"pods {', '.join(first)} and {last}" if first else f"pod {last}"
    if not has_log:
        return Conclusion(f"{names} logged nothing in the last {RECENT_MINUTES} minutes", otherwise)
    return Conclusion(f"{names} logged no related error in the last {RECENT_MINUTES} minutes")


def read_last_line(kube: Kube, restart: Restart) -> str:
    """Return the last line that a container logged before its exit, or an empty string."""
    since_s = max(restart.age.total_seconds(), 0) + 60 * RECENT_MINUTES
    try:
        log = kube.history(restart.pod, restart.namespace, restart.container, since_s, previous=restart.is_previous)
    except ForbiddenError:
        return ""  # the exit code is evidence enough
    lines = (each.partition(" ")[2] for each in reversed(log.splitlines()))
    return clean(next((each for each in lines if each.strip()), ""))
