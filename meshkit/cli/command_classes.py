"""Define commands that accept the options of ``meshkit`` itself and print help without Python types."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import MISSING, fields, is_dataclass
from difflib import get_close_matches
from functools import wraps
from itertools import takewhile
from typing import Any, get_type_hints

import typer
from typer.core import TyperCommand, TyperGroup
from typer.models import CommandFunctionType

from meshkit.base.errors import UsageError
from meshkit.cli import mistakes

SHARED = frozenset({"kubeconfig", "quiet", "verbose"})
"""Options of ``meshkit`` that can also follow a command, as in ``meshkit status --quiet``."""

MAX_SENTENCE_LENGTH = 200

_EXTRA = re.compile(r"\.?\s+\[(?:(default: .+?)|required|[^\]]*?)(?:; [^\]]*)?\]$")
"""Text that Typer adds to the help of a parameter: the default, limits, and whether the parameter is required."""


class Command(TyperCommand):
    """A command without subcommands."""

    def get_params(self, ctx: Any) -> Any:
        """Return the command's parameters and the shared options."""
        return _add_shared(ctx, super().get_params(ctx))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments, and raise UsageError for common mistakes."""
        quoting_hint = "" if ctx.allow_extra_args else mistakes.get_quoting_hint(args)
        ctx.allow_extra_args |= bool(quoting_hint)  # the parser would print the rest of a secret that lacks its quotes
        try:
            rest = super().parse_args(ctx, list(args))  # the parser empties its list
        except typer.TyperException:
            if not any(param.param_type_name == "argument" for param in self.params):
                mistakes.check_file(ctx, mistakes.list_arguments(ctx, args))
            raise
        if not ctx.resilient_parsing:
            if rest and quoting_hint:
                mistakes.check_file(ctx, rest)
                raise UsageError("got too many arguments", hint=quoting_hint)
            mistakes.check_clusters(ctx)
        return rest

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Return the usage line without the command's name."""
        return ["[OPTIONS]", *(p.metavar for p in self.get_params(ctx) if p.param_type_name == "argument")]

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the help of all parameters."""
        _format_params(self, ctx, formatter)

    def get_short_help_str(self, limit: int = 0) -> str:
        """Return the first sentence of the help. Typer would cut it at the width of the terminal."""
        del limit
        return super().get_short_help_str(MAX_SENTENCE_LENGTH)


class Group(TyperGroup):
    """A command with subcommands, in the order in which they were added."""

    def get_params(self, ctx: Any) -> Any:
        """Return the group's parameters and the shared options."""
        return _add_shared(ctx, super().get_params(ctx))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments. Without arguments, print the help if a subcommand is required."""
        if ctx.resilient_parsing:
            return list(super().parse_args(ctx, args))
        if ctx.parent is None:
            ctx.meta[mistakes.WORDS] = tuple(args)
        if not args and not self.invoke_without_command:
            typer.echo(ctx.get_help())
            ctx.exit()
        try:
            rest = list(super().parse_args(ctx, list(args)))  # the parser empties its list
        except typer.TyperException:
            mistakes.check_option_order(ctx, args)
            raise
        if _has_options(ctx):
            mistakes.check_option_order(ctx, args)
            mistakes.check_clusters(ctx)
        return rest

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the subcommands in the order in which they were added. Typer would list nested groups last."""
        del ctx
        return list(self.commands)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find the subcommand. Raise UsageError if options precede it, because Typer would ignore them."""
        if args[0] not in self.commands and not ctx.resilient_parsing:
            mistakes.check_command(ctx, args)
        found = super().resolve_command(ctx, args)
        if _has_options(ctx):
            raise UsageError(
                f"options must follow the subcommand {args[0]}", hint=f"see {ctx.command_path} {args[0]} --help"
            )
        return found

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the help of all parameters and subcommands."""
        _format_params(self, ctx, formatter)
        self.format_commands(ctx, formatter)


class DefaultGroup(Group):
    """A group that runs its first subcommand if the first argument is not a subcommand."""

    @property
    def default_command(self) -> str:
        """Return the name of the first subcommand."""
        return next(iter(self.commands))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments. Insert the first subcommand if the subcommand is missing."""
        if args and args[0] not in (*self.commands, *ctx.help_option_names) and not self._is_misspelled(args):
            args = [self.default_command, *args]
        return super().parse_args(ctx, args)

    def _is_misspelled(self, args: list[str]) -> bool:
        """Return whether the first word resembles a subcommand, and the default subcommand can't take all words."""
        words = list(takewhile(lambda each: not each.startswith("-"), args))
        sizes = [each.nargs for each in next(iter(self.commands.values())).params if each.param_type_name == "argument"]
        return -1 not in sizes and len(words) > sum(sizes) and bool(get_close_matches(args[0], self.commands))


class App(typer.Typer):
    """The command that a module defines, or a group of subcommands."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**{"cls": Group, "add_completion": False, "rich_markup_mode": None, **settings})

    def command(self, name: str | None = None, **settings: Any) -> Callable[[CommandFunctionType], CommandFunctionType]:
        """Return a decorator that adds a command."""
        return _expand_before(super().command(name, **{"cls": Command, **settings}))

    def callback(self, **settings: Any) -> Callable[[CommandFunctionType], CommandFunctionType]:
        """Return a decorator that sets the function to call before a group's subcommands."""
        return _expand_before(super().callback(**settings))


def _has_options(ctx: Any) -> bool:
    """Return whether the command line has options of the context's command, except the shared ones."""
    return any(getattr(ctx.get_parameter_source(name), "name", "") == "COMMANDLINE" for name in ctx.params)


def _expand_before(add: Callable[[Any], Any]) -> Callable[[CommandFunctionType], CommandFunctionType]:
    """Return a decorator that adds a function as a command, after expanding its dataclass parameters."""

    def decorate(function: CommandFunctionType) -> CommandFunctionType:
        add(_expand_dataclasses(function))
        return function

    return decorate


def _expand_dataclasses(function: Callable[..., Any]) -> Callable[..., Any]:
    """Replace each parameter whose type is a dataclass with the fields of the dataclass."""
    signature = inspect.signature(function, eval_str=True)
    groups: dict[str, Any] = {
        name: param.annotation for name, param in signature.parameters.items() if is_dataclass(param.annotation)
    }

    @wraps(function)
    def call(**given: Any) -> Any:
        made = {name: kind(**{f.name: given.pop(f.name) for f in fields(kind)}) for name, kind in groups.items()}
        return function(**given, **made)

    params: list[inspect.Parameter] = []
    for name, param in signature.parameters.items():
        if name in groups:
            params += _get_fields(groups[name])
        else:
            params.append(param.replace(kind=param.KEYWORD_ONLY))
    call.__signature__ = signature.replace(parameters=params)  # type: ignore[attr-defined]
    return call


def _get_fields(kind: Any) -> Iterator[inspect.Parameter]:
    """Yield the fields of a dataclass as parameters."""
    hints = get_type_hints(kind, include_extras=True)
    for field in fields(kind):
        default = field.default if field.default_factory is MISSING else field.default_factory()
        yield inspect.Parameter(
            field.name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=hints[field.name]
        )


def _add_shared(ctx: Any, params: Sequence[Any]) -> list[Any]:
    """Add the shared options before ``--help``, except to ``meshkit`` itself, which has them already."""
    root = ctx.find_root()
    shared = () if root is ctx else [param for param in root.command.params if param.name in SHARED]
    return [*params[:-1], *shared, *params[-1:]]


def _format_params(command: Any, ctx: Any, formatter: Any) -> None:
    arguments = []
    options = []
    for param in command.get_params(ctx):
        if record := param.get_help_record(ctx):
            name, text = record
            text = _EXTRA.sub(lambda match: f" ({match[1]})." if match[1] else ".", text)
            if param.param_type_name == "argument":
                arguments.append((param.metavar, text))
            else:
                options.append((re.sub(r"[<>]", "", name), text))
    for title, records in (("Arguments", arguments), ("Options", options)):
        if records:
            with formatter.section(title):
                formatter.write_dl(records)
