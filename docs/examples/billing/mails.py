"""Sends the receipts, the dunning notices and the result of the audit."""

import smtplib
from collections.abc import Iterator
from datetime import timedelta
from email.message import EmailMessage
from functools import partial
from os import environ

from journal import Committed, Intent, Journal
from journal.contrib import smtp

from .audit import AuditDue, find_differences
from .domain import Declined, Ended, Paid, Refunded


def intents(j: Journal, event: Committed) -> Iterator[Intent]:
    customer = event.stream
    match event.data:
        case Paid(invoice):
            yield notice(j, event, f"Invoice {customer}/{invoice} is paid")
        case Declined(invoice, attempt):
            subject = f"Attempt {attempt} for {customer}/{invoice} was declined"
            yield notice(j, event, subject)
        case Refunded(invoice):
            yield notice(j, event, f"Invoice {customer}/{invoice} is refunded")
        case Ended(reason):
            yield notice(j, event, f"Subscription {customer} ended: {reason}")
        case AuditDue():
            # A step stores its result, so a retry sends the same report.
            audit = partial(find_differences, j)
            differences = j.step(event.effect_key("audit"), audit)
            if differences:
                subject = "The journal and Stripe differ"
                body = "\n".join(differences)
                yield mail(event, "finance@example.org", subject, body)


def notice(j: Journal, event: Committed, subject: str) -> Intent:
    plan = j.load(event.stream).state
    return mail(event, plan.email, subject, "Your account has the details.")


def mail(event: Committed, to: str, subject: str, body: str) -> Intent:
    message = EmailMessage()
    message["From"] = "billing@example.org"
    message["To"] = to
    message["Subject"] = subject
    message.set_content(body)
    return Intent(
        event.effect_key("mail"),
        run=partial(smtp.send, connect, message),
        idempotent=False,
        permanent=(smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError),
        on_uncertain="continue",
        give_up_after=timedelta(days=3),
    )


def connect() -> smtplib.SMTP:
    # A server may take ten minutes to confirm a message (RFC 5321).
    return smtplib.SMTP(environ["SMTP_HOST"], timeout=600)
