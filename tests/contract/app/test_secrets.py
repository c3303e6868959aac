"""Secrets in the arguments of an app's effects."""

import contextlib

import pydantic
import pytest
from pydantic import SecretStr

from journal import App

PASSWORD = "correct horse"


class Login(pydantic.BaseModel):
    user: str
    password: SecretStr


def test_secret_argument_is_rejected_at_decoration_unless_excluded() -> None:
    def sign_in(user: str, login: Login) -> str:
        return user

    with contextlib.closing(App(":memory:")) as app:
        with pytest.raises(TypeError, match=r"SecretStr at \$\.password.*exclude="):
            app.effect(sign_in)
        effect = app.effect(once_per=lambda user: user, exclude=["login"])(sign_in)

        assert effect("ann", Login(user="ann", password=SecretStr(PASSWORD))) == "ann"
        assert PASSWORD not in repr(list(app.journal.log()))
