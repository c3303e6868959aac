"""The signatures and annotations of decorated functions."""

from __future__ import annotations

import functools
import inspect
import sys
import typing
from collections.abc import Callable, Collection
from types import GenericAlias, MethodType, NoneType, SimpleNamespace
from typing import Any, Final

from journal._codec.keys import check_name
from journal._codec.payloads import Codec, TypeCodec
from journal._core.validation import check_not_generator, function_of, is_coroutine_function, wrapped_by

NAME_BYTES_MAX: Final = 240
"""The limit on a handler's, effect's or step's name, which must fit into index keys and a saved cursor's name."""


class Function:
    """A decorated function."""

    def __init__(self, function: Callable[..., Any], name: str | None, codec: Codec) -> None:
        if not callable(function):
            raise TypeError(f"expected a function to decorate, not {function!r}; pass options by keyword")
        self.name = check_name(getattr(function, "__name__", None) if name is None else name, "name", NAME_BYTES_MAX)
        check_not_generator(function, repr(self.name))
        self.call = function
        self.is_async = is_async(function)
        self.signature = inspect.signature(function)
        self._is_plain = all(each.kind is each.POSITIONAL_OR_KEYWORD for each in self.signature.parameters.values())
        self._codec = codec
        self._codecs: dict[tuple[str, bool], TypeCodec] = {}

    @property
    def inputs(self) -> list[str]:
        """The name of the parameter that receives a handler's input, in a list that is empty if there is none."""
        return [p.name for p in self.signature.parameters.values() if p.kind not in (p.KEYWORD_ONLY, p.VAR_KEYWORD)][:1]

    def codec(self, name: str, *, allow_paths: bool = True) -> TypeCodec:
        """Return the codec for a parameter, or for "return". Raise `TypeError` if its annotation cannot be stored."""
        if (name, allow_paths) not in self._codecs:
            label = f"{self.name}: the annotation {name}"
            try:
                self._codecs[name, allow_paths] = self._codec.of(self.annotation(name), label, allow_paths=allow_paths)
            except NameError as error:
                raise TypeError(f"{label} cannot be resolved: {error}; define the type at module level") from error
            except TypeError as error:
                if name == "return":
                    raise
                raise TypeError(f"{error}; an effect can also name the argument in exclude=") from error
        return self._codecs[name, allow_paths]

    def bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments of a call by name, including the defaults."""
        if self._is_plain and not kwargs and len(args) == len(self.signature.parameters):  # This is much faster.
            return dict(zip(self.signature.parameters, args, strict=True))
        bound = self.signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return bound.arguments

    def load(self, name: str, data: bytes) -> Any:
        """Decode a stored argument with its current annotation."""
        return self.codec(name).load(data)

    def check_types(self, names: Collection[str], *, is_final: bool) -> None:
        """Check that annotations can be stored. Unless `is_final`, they may refer to types that are defined later."""
        for name in (*names, "return"):
            try:
                self.codec(name)
            except TypeError as error:
                if is_final or not isinstance(error.__cause__, NameError):
                    raise

    def annotation(self, name: str) -> Any:
        """Return the resolved annotation of a parameter, or of "return"."""
        parameter = self.signature.parameters.get(name)
        written = self.signature.return_annotation if parameter is None else parameter.annotation
        # Resolve each one separately, because an excluded argument's type may be imported only for type checkers.
        holder = SimpleNamespace(__annotations__={name: Any if written is inspect.Parameter.empty else written})
        layers = [function_of(self.call), *wrapped_by(self.call)]
        namespace = getattr(layers[-1], "__globals__", {})
        annotation = typing.get_type_hints(holder, namespace, include_extras=True)[name]
        if parameter is None:
            # A function that returns nothing can still get a proof from a lookup or an operator.
            return Any if annotation in (NoneType, typing.NoReturn, typing.Never) else annotation
        if parameter.kind is parameter.VAR_POSITIONAL:
            return GenericAlias(tuple, (annotation, ...))
        return GenericAlias(dict, (str, annotation)) if parameter.kind is parameter.VAR_KEYWORD else annotation

    def check_names(self, names: Collection[str], option: str) -> None:
        """Raise `TypeError` unless all names are parameters of this function."""
        for name in names:
            if name not in self.signature.parameters:
                known = ", ".join(self.signature.parameters) or "none"
                raise TypeError(f"{option} names {name!r}, which is not an argument of {self.name!r} (it has: {known})")

    def names_taken_by(self, callback: Any, option: str) -> list[str]:
        """Return the names of this function's parameters that `callback` takes. Errors refer to it as `option`."""
        if not callable(callback):
            raise TypeError(f"{option} must be a function of the arguments of {self.name!r}, not {callback!r}")
        check_not_generator(callback, f"{option} of {self.name!r}")
        own, parameters = self.signature.parameters, inspect.signature(callback).parameters.values()
        if any(p.kind is p.POSITIONAL_ONLY for p in parameters):
            raise TypeError(f"{option} of {self.name!r} has positional-only parameters; wrap it in a lambda")
        named = [p for p in parameters if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]
        names = [p.name for p in named if p.name in own or p.default is p.empty]
        self.check_names(names, option)
        return list(own) if any(p.kind is p.VAR_KEYWORD for p in parameters) else names


def is_async(function: Any) -> bool:
    """Return whether a function is an `async def`, or is marked as one."""
    return inspect.iscoroutinefunction(function) or is_coroutine_function(function)


if sys.version_info >= (3, 12):
    mark_async = inspect.markcoroutinefunction
else:

    class mark_async:  # noqa: N801 - replaces a function
        """Makes a function that returns a coroutine pass `inspect.iscoroutinefunction`, as `AsyncMock` does."""

        def __init__(self, function: Callable[..., Any]) -> None:
            async def template(*args: Any, **kwargs: Any) -> None: ...

            functools.update_wrapper(self, function)
            vars(self).update(vars(function))  # Keep its `__wrapped__`, as on later versions.
            self._function = function
            self.__code__, self.__defaults__, self.__kwdefaults__ = template.__code__, None, None
            self.__globals__ = getattr(inspect.unwrap(function), "__globals__", {})

        def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
            """Call the function."""
            return self._function(*args, **kwargs)

        def __get__(self, instance: object, owner: type | None = None) -> Any:
            return self if instance is None else MethodType(self, instance)
