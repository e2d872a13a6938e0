"""Recognize common mistakes in a command line, and raise errors whose hints contain the corrected command."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from meshkit.base.errors import UsageError

WORDS = "meshkit.words"
"""The key of the whole command line in the ``meta`` of Typer's context."""

_FEDERATE = "join clusters by their kubeconfig contexts: meshkit federate aks eks"
_REMOVE = "remove single datacenters with meshkit leave, or remove the whole federation: meshkit destroy"
_LIST = "list your clusters with meshkit discover, or show the federation: meshkit status"
OTHER_NAMES = {
    "join": _FEDERATE,
    "add": _FEDERATE,
    "install": f"install a Helm chart with meshkit deploy, or {_FEDERATE}",
    "create": "create clusters with meshkit up, or join existing ones: meshkit federate aks eks",
    "apply": "apply a mesh.yaml: meshkit federate -f mesh.yaml",
    "uninstall": _REMOVE,
    "remove": _REMOVE,
    "delete": _REMOVE,
    "list": _LIST,
    "get": _LIST,
}
"""Hints for the names that other tools give to meshkit's commands."""

_FILE_SUFFIXES = (".yaml", ".yml", ".json")
_QUOTING_HINTS = {
    **dict.fromkeys(("--set", "--set-string", "--target"), "write each value as KEY=VALUE, in quotes if it has spaces"),
    **dict.fromkeys(("--header", "-H"), "quote each header, as in: -H 'Accept: application/json'"),
}
_PRIVATE_OPTIONS = (*_QUOTING_HINTS, "--")
"""Hints don't repeat the words after these, because Helm values, headers and Consul's arguments can be secrets."""


def check_command(ctx: Any, args: Sequence[str]) -> None:
    """Raise UsageError if meshkit has another form for the unknown command at the start of ``args``."""
    name = args[0]
    text = f"no such command {name!r}"
    if name == "help":
        path, _ = _find_command(ctx, args[1:])
        raise UsageError(text, hint=f"use the option --help: {' '.join([ctx.command_path, *path])} --help")
    if ctx.info_name == "probe":
        _check_probe_target(ctx, args)
    elif ctx.parent is not None:
        check_file(ctx, args[:1])
    elif name in ("join", "add") and args[1:] and not args[1].startswith("-"):
        raise UsageError(text, hint=f"use the command federate: {_format_command(ctx, args, ['federate', *args[1:]])}")
    elif name in OTHER_NAMES:
        raise UsageError(text, hint=OTHER_NAMES[name])


def _check_probe_target(ctx: Any, args: Sequence[str]) -> None:
    """Raise UsageError if the arguments of ``probe run`` take the place of the subcommand."""
    word = args[0]
    text = "the subcommand of meshkit probe is missing"
    is_address = ":" in word or "." in word
    if word == "local" or _is_in_context_name(word) or ("/" in word and not is_address):
        raise UsageError(text, hint=f"add the subcommand run: {_format_command(ctx, args, ['run', *args])}")
    if is_address:
        corrected = _format_command(ctx, args, ["run", "local", *args])
        raise UsageError(text, hint=f"replace local with a cluster, or probe from this machine: {corrected}")


def check_option_order(ctx: Any, args: Sequence[str]) -> None:
    """Raise UsageError if a group's arguments begin with options that belong to the subcommand after them."""
    for position in range(1, len(args)):
        path, inner = _find_command(ctx, args[position:])
        if not path:
            continue
        accepted = _list_accepted_options(inner)
        options = _split_options(args[:position], _list_options(ctx) | accepted)
        moved = [word for name, words in options if name in accepted for word in words]
        kept = [word for name, words in options if name not in accepted for word in words]
        if moved:
            rest = args[position + len(path) :]
            if path == ["consul"] and "--" not in rest:
                rest = ["--"]
            corrected = _format_command(ctx, args, [*kept, *path, *moved, *rest])
            kind = "subcommand" if ctx.parent else "command"
            raise UsageError(f"options must follow the {kind} {' '.join(path)}", hint=f"move the options: {corrected}")


def check_file(ctx: Any, arguments: Sequence[str]) -> None:
    """Raise UsageError if the only argument is a YAML file, which the command takes only with ``-f``."""
    words = ctx.meta.get(WORDS, ())
    counts = _list_options(ctx)
    if "-f" not in counts or {"-f", "--file"} & set(words):
        return
    match arguments:
        case [file] if file.endswith(_FILE_SUFFIXES) and file in words:
            position = words.index(file)
            corrected = _join(ctx, [*words[:position], "-f", *words[position:]])
            raise UsageError(f"{file} is a file, which needs the option -f", hint=f"add the option: {corrected}")


def get_quoting_hint(args: Sequence[str]) -> str:
    """Return how to quote the first option whose value can be a secret, or an empty string without such an option."""
    return next((_QUOTING_HINTS[name] for name in map(_get_option_name, args) if name in _QUOTING_HINTS), "")


def _get_option_name(word: str) -> str:
    return word.partition("=")[0] if word.startswith("--") else word[:2]


def check_clusters(ctx: Any) -> None:
    """Raise UsageError for a file or a list with commas in place of a cluster, unless a context has this name."""
    arguments = ctx.params.get("clusters") or ()
    named = (*arguments, *(ctx.params.get("contexts") or ()))
    if lists := [word for word in named if "," in word and not _is_in_context_name(word)]:
        words = ctx.meta.get(WORDS, ())
        for listed in lists:
            words = list(_split_lists(words, listed))
        advice = "separate the clusters with spaces" if lists[0] in arguments else "repeat the option for each cluster"
        raise UsageError(f"expected one cluster, not the list {lists[0]!r}", hint=f"{advice}: {_join(ctx, words)}")
    files = [word for word in arguments if word.endswith(_FILE_SUFFIXES) and not _is_in_context_name(word)]
    if files and ctx.info_name == "init":
        corrected = _join(ctx, [word for word in ctx.meta.get(WORDS, ()) if word not in files])
        raise UsageError(f"{files[0]} is a file, but init prints to stdout", hint=f"omit the file's name: {corrected}")
    if files:
        check_file(ctx, arguments)


def check_empty_values(ctx: Any, names: Collection[str]) -> None:
    """Raise UsageError if one of these parameters got an empty value, as from a shell variable that is not set."""
    for param in ctx.command.get_params(ctx):
        if param.name not in names or ctx.get_parameter_source(param.name).name != "COMMANDLINE":
            continue
        value = ctx.params[param.name]
        if "" in (value if param.multiple else [value]):
            raise UsageError(f"{param.opts[0]}: the value is empty", hint="pass a value, or omit the option")


def _format_command(ctx: Any, end: Sequence[str], replacement: Sequence[str]) -> str:
    """Return the command line, with other words in place of its last words ``end``."""
    words = ctx.meta.get(WORDS, ())
    return _join(ctx, [*words[: len(words) - len(end)], *replacement])


def _list_options(ctx: Any) -> dict[str, int]:
    """Return the options of the context's command, and their numbers of values."""
    options = [param for param in ctx.command.get_params(ctx) if param.param_type_name == "option"]
    return {name: 0 if each.is_flag else each.nargs for each in options for name in (*each.opts, *each.secondary_opts)}


def list_arguments(ctx: Any, args: Sequence[str]) -> list[str]:
    """Return the words that are neither options nor their values."""
    counts = _list_options(ctx)
    return [
        word
        for before, word in zip(("", *args), args, strict=False)
        if not (word.startswith("-") or counts.get(before))
    ]


def _find_command(ctx: Any, words: Sequence[str]) -> tuple[list[str], Any]:
    """Return the names of the subcommands at the start of the words, and the context of the last one."""
    path = []
    for word in words:
        command = ctx.command.get_command(ctx, word) if hasattr(ctx.command, "get_command") else None
        if command is None:
            break
        path.append(word)
        ctx = command.context_class(command, info_name=word, parent=ctx)
    return path, ctx


def _list_accepted_options(ctx: Any) -> dict[str, int]:
    """Return the options of a command, or those of the subcommand that it runs by default."""
    if default := getattr(ctx.command, "default_command", ""):
        _, ctx = _find_command(ctx, [default])
    return _list_options(ctx)


def _split_options(words: Sequence[str], counts: Mapping[str, int]) -> list[tuple[str, Sequence[str]]]:
    """Return the name and the words of each option. Return nothing unless all words belong to known options."""
    options = []
    while words:
        name, equals, _ = words[0].partition("=")
        length = 1 if equals else 1 + counts.get(name, 0)
        if name not in counts or length > len(words):
            return []
        options.append((name, words[:length]))
        words = words[length:]
    return options


def _split_lists(words: Sequence[str], listed: str) -> Iterator[str]:
    """Yield the words of a command line, with a word or an option for each cluster in ``listed``."""
    clusters = [each.strip() for each in listed.split(",") if each.strip()]
    for before, word in zip(("", *words), words, strict=False):
        if word == f"--context={listed}":
            yield from (f"--context={each}" for each in clusters)
        elif word == listed and before == "--context":
            yield from [part for each in clusters for part in ("--context", each)][1:]
        elif word == listed:
            yield from clusters
        else:
            yield word


def _is_in_context_name(word: str) -> bool:
    from meshkit.clusters.backends.kubeconfig_files import read_contexts

    context = word.partition("=")[2] or word
    return any(context in entry.name for entry in read_contexts())


def _list_known_options(ctx: Any, words: Sequence[str]) -> set[str]:
    """Return the options of meshkit itself, and of the commands that a command line names."""
    ctx = ctx.find_root()
    known = set(_list_options(ctx))
    for word in words:
        _, ctx = _find_command(ctx, [word])
        known.update(_list_accepted_options(ctx))
    return known


def _join(ctx: Any, words: Sequence[str]) -> str:
    """Return a command for a shell, which ends with three dots in place of words that can be secrets.

    These are the words after a private option, and after an unknown option, which can be a misspelled private one.
    """
    public = _list_known_options(ctx, words).difference(_PRIVATE_OPTIONS)
    for position, word in enumerate(words):
        name = _get_option_name(word)
        if name.startswith("-") and name != "-" and name not in public:
            return f"{shlex.join(['meshkit', *words[:position], name])} ..."
    return shlex.join(["meshkit", *words])
