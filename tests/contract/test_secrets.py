"""pydantic's secret wrappers are never stored."""

import dataclasses
from typing import Annotated, Any, Literal

import pydantic
import pytest
from pydantic import SecretBytes, SecretStr

import journal
from journal import Reducer
from journal.errors import EffectConflictError, InvalidOperationError

PASSWORD = "correct horse"


class Login(pydantic.BaseModel):
    user: str
    password: SecretStr


class User(pydantic.BaseModel):
    user: str


class Untyped(pydantic.BaseModel, extra="allow"):
    data: Any = None


class Session(pydantic.BaseModel):
    kind: Literal["session"] = "session"
    parent: "Session | None" = None
    token: SecretStr | None = pydantic.Field(None, exclude=True)


@dataclasses.dataclass
class Team:
    logins: list[Login]


@pytest.mark.parametrize(
    "annotation, location",
    [
        (SecretStr, "SecretStr at $ "),
        (Annotated[SecretBytes, "key"] | None, "SecretBytes at $ "),
        (dict[str, pydantic.Secret[int]], "Secret at $[...] "),
        (User | Login, "SecretStr at $.password "),
        (Team, "SecretStr at $.logins[...].password "),
    ],
)
def test_declared_secret_is_rejected_before_anything_runs(annotation: Any, location: str) -> None:
    with pytest.raises(TypeError, match="exclude=True") as caught:
        journal.open(":memory:", events=annotation)
    assert location in str(caught.value)
    with pytest.raises(TypeError, match="clear text"):
        journal.open(":memory:", state=Reducer(dict, lambda state, _: state, annotation))
    with journal.open(":memory:") as j:
        with pytest.raises(TypeError, match="clear text"):
            j.effect("sign-up", run=lambda: 1, returns=annotation)
        assert j.head() == 0


@pytest.mark.parametrize(
    "annotation, value, location",
    [
        (Any, {"keys": [SecretStr(PASSWORD)]}, "'SecretStr' at $.keys[0] "),
        (str, SecretStr(PASSWORD), "'SecretStr' at $ "),
        (Any, Login(user="ann", password=SecretStr(PASSWORD)), "'SecretStr' at $.password "),
        (Untyped, Untyped(data={"key": SecretBytes(PASSWORD.encode())}), "'SecretBytes' at $.data.key "),
        (Untyped, Untyped.model_validate({"extra": SecretStr(PASSWORD)}), "'SecretStr' at $.extra "),
    ],
)
def test_undeclared_secret_is_rejected_with_its_path(annotation: Any, value: Any, location: str) -> None:
    with journal.open(":memory:", events=annotation) as j:
        with pytest.raises(InvalidOperationError, match="exclude=True") as caught:
            j.append("s", value, op_id="1")
        assert j.head() == 0

    assert location in str(caught.value)
    assert PASSWORD not in str(caught.value)


def test_field_that_pydantic_excludes_may_be_a_secret() -> None:
    with journal.open(":memory:", events=Session) as j:
        j.append("s", Session(parent=Session(token=None), token=None), op_id="1")

        assert next(j.read()).data.parent == Session(token=None)


def test_request_may_have_a_secret_because_only_its_hash_is_stored() -> None:
    with journal.open(":memory:") as j:
        j.run_effect("sign-in", lambda: 1, request=SecretStr(PASSWORD))

        assert j.run_effect("sign-in", lambda: 2, request=SecretStr(PASSWORD)) == 1
        with pytest.raises(EffectConflictError):
            j.run_effect("sign-in", lambda: 3, request=SecretStr("another"))
