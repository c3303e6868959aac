"""Add a customer to localstripe: `python add_customer.py CARD_NUMBER`."""

import sys

import payments
import stripe

if __name__ == "__main__":
    payments.configure()
    token = stripe.Token.create(
        card={
            "number": sys.argv[1],
            "exp_month": "12",
            "exp_year": "2099",
            "cvc": "123",
        }
    )
    customer = stripe.Customer.create()
    stripe.Customer.create_source(customer.id, source=token.id)
    print(customer.id)
