"""A service that collects invoices in jobs, for the tests of the job pages and of `journal audit providers`."""
