"""Makes this folder the place where tests import from."""
