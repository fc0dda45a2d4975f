"""What owners, writers, operators and jobs do. To add an action, write a function with `@action` in the actor's file."""

# The order in which actions are registered decides the steps of a seed. `tenants` imports `corrections`.
from . import (
    apply,
    cleanups,
    delta_commits,
    directory,
    iceberg_commits,
    jobs,
    keys,
    operator,
    owner,
    rebuilds,
    recovery,
    replication,
    rules,
    staff,
    tenants,
    views,
    writer,
)
from .registry import ACTIONS, Action

__all__ = ["ACTIONS", "Action", "apply", "cleanups", "delta_commits", "directory", "iceberg_commits", "jobs", "keys", "operator", "owner",
           "rebuilds", "recovery", "replication", "rules", "staff", "tenants", "views", "writer"]
