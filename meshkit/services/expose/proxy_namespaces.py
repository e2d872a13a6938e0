"""Keep the state of one namespace from stopping the work in the others.

Commands skip namespaces that are absent, which means deleted or being deleted. After an error in a namespace, they
finish the others. The error ends a command only if the command requires that namespace, and is otherwise a warning.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import TypeVar

from meshkit.base.errors import CombinedError, ForbiddenError, MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value
from meshkit.base.model.exposure import Exposure, Place
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.proxy_config import find_places

MISSING = "does not exist"
TERMINATING = "is being deleted"

T = TypeVar("T")
Errors = dict[Place, MeshkitError]


def read_absence(context: Context, place: Place) -> str:
    """Return MISSING, TERMINATING or an empty string. A namespace that the user may not read counts as present."""
    try:
        found = context.kube[place.datacenter].get(Ref("Namespace", place.namespace))
    except ForbiddenError:
        return ""
    if found is None:
        return MISSING
    return TERMINATING if get_value(found, "status.phase") == "Terminating" else ""


def find_absent(context: Context, places: Collection[Place]) -> dict[Place, str]:
    """Return the result of ``read_absence`` for the absent namespaces."""
    reasons = call_each(partial(read_absence, context), places)
    return {place: reason for place, reason in zip(places, reasons, strict=True) if reason}


def list_present(context: Context, places: Collection[Place]) -> list[Place]:
    """Return the namespaces that are not absent."""
    return sorted({*places} - find_absent(context, places).keys())


def format_removal(exposure: Exposure, absent: Collection[Place]) -> str:
    """Return the command that removes these namespaces from an exposure."""
    words = ["meshkit expose delete", exposure.full_name]
    if any(place not in absent for place in exposure.servers):
        words += [f"--from {place.datacenter}" for place in exposure.servers if place in absent]
        words += [f"--to {place}" for place in exposure.callers if place in absent]
    return " ".join(words)


def explain_absent(exposed: Iterable[Exposure], absent: Mapping[Place, str]) -> list[MeshkitError]:
    """Return an error for each of the exposures that uses an absent namespace."""
    errors = []
    for each in exposed:
        reasons = [f"namespace {place} {absent[place]}" for place in find_places([each]) if place in absent]
        if reasons:
            text = f"the exposure {each.full_name} is incomplete: {', and '.join(reasons)}"
            hint = (
                "create the namespace and run meshkit federate. Or remove it from mesh.yaml, if you have one, "
                f"and from the exposure: {format_removal(each, absent)}"
            )
            errors.append(MeshkitError(text, hint))
    return errors


def warn_of_absent(context: Context, absent: Mapping[Place, str]) -> None:
    """Show a warning for each exposure that uses one of these namespaces."""
    for error in explain_absent(context.federation.exposures, absent):
        context.observe(Note(f"warning: {error.text}; {error.hint}"))
    for place in sorted(absent.keys() & context.federation.shared_places):
        text = f"warning: namespace {place} {absent[place]}, but ServiceExports need it; restore it: meshkit federate"
        context.observe(Note(text))


def try_each(context: Context, work: Callable[[Place], T], places: Iterable[Place]) -> tuple[dict[Place, T], Errors]:
    """Call ``work`` for all namespaces at the same time. Return the results, and the errors of the present ones.

    Raise UnreachableError if a whole cluster doesn't respond.
    """
    results, errors = call_all({place: partial(work, place) for place in places}, cancel=context.clock.cancel)
    errors = {place: errors[place] for place in list_present(context, errors)}
    for place, error in errors.items():
        error.scope = str(place)
    return results, errors


def report(context: Context, errors: Errors, required: Collection[Place] = ()) -> None:
    """Raise the errors of the required namespaces. Record the others as skipped, with one warning for each."""
    for place, error in errors.items():
        if place not in required and place not in context.skipped:
            context.skipped[place] = error
            hint = error.hint or "correct that, then run: meshkit federate"
            context.observe(Note(f"warning: skipping this namespace: {error.text}; {hint}", str(place)))
    raise_all([error for place, error in errors.items() if place in required])


def describe_skipped(context: Context) -> str:
    """Return the end of a step's result, which is empty unless the run has skipped namespaces."""
    return f", except in {', '.join(map(str, sorted(context.skipped)))}" if context.skipped else ""


def raise_skipped(context: Context) -> None:
    """Raise the errors of the skipped namespaces, at the end of a command that is meant to update all of them."""
    errors = [
        MeshkitError(each.text, each.hint, each.detail, scope=each.scope) if isinstance(each, UsageError) else each
        for each in context.skipped.values()  # a UsageError would mean that nothing has changed
    ]
    try:
        raise_all(errors)
    except MeshkitError as error:
        error.add_note("the other namespaces are up to date. After you have corrected this, run: meshkit federate")
        raise


def raise_all(errors: Sequence[MeshkitError]) -> None:
    """Raise these errors as one error, or the first of several UsageErrors. Do nothing if there are none."""
    if len(errors) == 1 or (errors and all(isinstance(each, UsageError) for each in errors)):
        raise errors[0]
    if errors:
        raise CombinedError(f"{len(errors)} errors in the namespaces of exposures", tuple(errors))
