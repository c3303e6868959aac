"""Finds the exceptions that led to another one."""


def exception_chain(error: BaseException, *, with_context: bool = True) -> list[BaseException]:
    """Return an exception, followed by all those that led to it, nearest first.

    These are its causes, the members of a group and, with `with_context`, the exception that was being handled.
    """
    chain = [error]
    seen = {id(error)}  # Explicit causes can form a cycle.
    for link in chain:
        members = link.exceptions if isinstance(link, BaseExceptionGroup) else ()
        for earlier in (link.__cause__, link.__context__ if with_context else None, *members):
            if earlier is not None and id(earlier) not in seen:
                seen.add(id(earlier))
                chain.append(earlier)
    return chain
