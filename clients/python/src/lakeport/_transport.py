"""Sends calls over HTTP, repeats those that are safe to repeat, and turns responses into models, errors and warnings."""

import json
import logging
import os
import random
import ssl
import urllib.request
import warnings
from dataclasses import dataclass
from time import sleep
from typing import Any, cast
from urllib.parse import unquote

import urllib3
from pydantic import ValidationError
from urllib3.exceptions import ConnectTimeoutError, HTTPError, LocationParseError, ProxyError

from lakeport import errors, models
from lakeport._calls import Call
from lakeport._model import Model, to_json
from lakeport._signing import Signer

BASE = "/_lakeport/admin/v1"
# The pause doubles with each attempt.
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.25, 8.0
CONNECT_TIMEOUT_S = 10.0
# Connections that are kept open, for programs with several threads.
POOL_SIZE = 16
# A warning names the first line outside of this folder.
PACKAGE = (os.path.dirname(__file__) + os.sep,)

log = logging.getLogger("lakeport")


@dataclass
class Failure(Exception):
    """One attempt that has failed."""

    error: errors.LakeportError
    is_temporary: bool = False
    may_have_acted: bool = False
    retry_after: float = 0


class Transport:
    def __init__(self, endpoint: str, signer: Signer, ca_file: str | os.PathLike[str] | None, timeout: float, retries: int) -> None:
        url = parse_endpoint(endpoint)
        self.endpoint = f"{url.scheme}://{url.netloc}"
        self._signer = signer
        self._retries = retries
        self._timeout = urllib3.Timeout(connect=min(timeout, CONNECT_TIMEOUT_S), read=timeout)
        self._pool = open_pool(url, ca_file)

    def close(self) -> None:
        self._pool.clear()

    def send[Response](self, call: Call[Response]) -> Response:
        # Whether an attempt may have made the change.
        in_doubt = False
        attempt = 0
        while True:
            try:
                response = self._attempt(call)
            except Failure as failed:
                failure = failed
            else:
                warn_of(response)
                return response
            if in_doubt and call.method == "DELETE" and failure.error.code.startswith("NoSuch"):
                return cast(Response, None)
            in_doubt |= failure.may_have_acted and call.kind != "read"
            if not failure.is_temporary or attempt >= self._retries or (in_doubt and call.kind == "once"):
                raise (unknown_outcome(call, failure.error) if in_doubt else failure.error) from failure.__cause__
            pause = min(max(FIRST_PAUSE_S * 2**attempt * random.uniform(0.75, 1.25), failure.retry_after), LONGEST_PAUSE_S)
            log.info("%s %s failed with %s; repeating it in %.1f s", call.method, call.path, failure.error.code, pause)
            sleep(pause)
            attempt += 1

    def _attempt[Response](self, call: Call[Response]) -> Response:
        url = f"{self.endpoint}{BASE}{call.path}"
        body = b"" if call.body is None else json.dumps(to_json(call.body)).encode()
        headers = self._signer.sign(call.method, url, headers_of(call), body)
        try:
            response = self._pool.request(
                call.method, url, body=body or None, headers=headers, timeout=self._timeout, retries=False, redirect=False
            )
        except HTTPError as error:
            raise self._network_failure(error) from error
        log.debug("%s %s: %d", call.method, call.path, response.status)
        if not 200 <= response.status < 300:
            raise failure_of(response)
        if not issubclass(call.response, Model):
            return cast(Response, None)
        try:
            return call.response.model_validate_json(response.data, extra="allow")
        except ValidationError as error:
            raise Failure(invalid_response(response.status), may_have_acted=True) from error

    def _network_failure(self, error: HTTPError) -> Failure:
        cause = error.args[0] if error.args else None
        if isinstance(cause, ssl.SSLCertVerificationError):
            message = f"the certificate of {self.endpoint} is not trusted: {cause.verify_message}"
            remedy = "pass the certificate of its authority as ca_file, and use a host name that its own certificate has"
            return Failure(errors.Unavailable("ConnectionFailed", message, remedy))
        if isinstance(cause, ssl.SSLError) and cause.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
            return Failure(errors.Unavailable("ConnectionFailed", f"{self.endpoint} does not use TLS", "use http://, or its port for TLS"))
        remedy = "check the endpoint, and that the server is running"
        # A refused connection and an unknown host name are ConnectTimeoutErrors too.
        if isinstance(error.original_error if isinstance(error, ProxyError) else error, ConnectTimeoutError):
            message = f"could not connect to {self.endpoint}: {error.__cause__ or error}"
            return Failure(errors.Unavailable("ConnectionFailed", message, remedy), is_temporary=True)
        message = f"no response from {self.endpoint}: {error.__cause__ or error}"
        return Failure(errors.Unavailable("NoResponse", message, remedy), is_temporary=True, may_have_acted=True)


def parse_endpoint(endpoint: str) -> urllib3.util.Url:
    # The message does not repeat the endpoint, which may contain a password.
    refusal = ValueError("the endpoint must be http://HOST[:PORT] or https://HOST[:PORT], without credentials or a path")
    try:
        url = urllib3.util.parse_url(endpoint)
    except LocationParseError:
        raise refusal from None
    if url.scheme not in ("http", "https") or not url.host or url.auth or url.request_uri != "/" or url.fragment:
        raise refusal
    # The signature covers the Host header, which has no default port.
    return url._replace(port=None) if url.port == {"http": 80, "https": 443}[url.scheme] else url


def open_pool(url: urllib3.util.Url, ca_file: str | os.PathLike[str] | None) -> urllib3.PoolManager:
    """Trusts the system's authorities and `ca_file`, and follows the variables `https_proxy`, `http_proxy` and `no_proxy`."""
    options: dict[str, Any] = {"maxsize": POOL_SIZE}
    if url.scheme == "https":
        options["ssl_context"] = context = ssl.create_default_context()
        if ca_file is not None:
            with open(ca_file, encoding="ascii", errors="ignore") as certificates:
                context.load_verify_locations(cadata=certificates.read())
    proxy = urllib.request.getproxies().get(url.scheme or "")
    if not proxy or urllib.request.proxy_bypass(url.netloc or ""):
        return urllib3.PoolManager(**options)
    via = urllib3.util.parse_url(proxy if "://" in proxy else f"http://{proxy}")
    headers = urllib3.make_headers(proxy_basic_auth=unquote(via.auth)) if via.auth else None
    return urllib3.ProxyManager(via._replace(auth=None).url, proxy_headers=headers, **options)


def headers_of(call: Call[Any]) -> dict[str, str]:
    headers = {}
    if call.body is not None:
        headers["Content-Type"] = "application/json"
    if call.confirm:
        headers["Lakeport-Confirm"] = "true"
    if call.if_revision == 0:
        headers["If-None-Match"] = "*"
    elif call.if_revision is not None:
        headers["If-Match"] = f'"{call.if_revision:d}"'
    return headers


def warn_of(response: object) -> None:
    for warning in getattr(response, "warnings", ()):
        text = f"{warning.message} [AuditGap]" if isinstance(warning, models.AuditWarning) else warning
        warnings.warn(errors.LakeportWarning(text), skip_file_prefixes=PACKAGE, stacklevel=2)


def failure_of(response: urllib3.BaseHTTPResponse) -> Failure:
    """A 4xx changes nothing, and neither does a node that is starting. Any other outcome is unknown."""
    status = response.status
    try:
        body = models.Error.model_validate_json(response.data, extra="allow").error
    except ValidationError:
        error = invalid_response(status)
    else:
        remedy = "repeat the call with confirm=True" if body.code == "ConfirmationRequired" else body.remedy
        error = error_class(status, body.code)(
            body.code, body.message, remedy, status=status, diagnostics=body.diagnostics, changes=body.changes
        )
    retry_after = response.headers.get("Retry-After", "")
    return Failure(
        error,
        is_temporary=status in (408, 429, 500, 502, 503, 504),
        may_have_acted=status >= 500 and "x-lakeport-starting" not in response.headers,
        retry_after=int(retry_after) if retry_after.isdecimal() else 0,
    )


def error_class(status: int, code: str) -> type[errors.LakeportError]:
    match status:
        case 409 if code == "ConfirmationRequired":
            return errors.ConfirmationRequired
        case 409 | 412:
            return errors.Conflict
        case 401 | 403:
            return errors.AccessDenied
        case 404:
            return errors.NotFound
        case _ if 400 <= status < 500 and status not in (408, 429):
            return errors.Refused
        case _:
            return errors.Unavailable


def invalid_response(status: int) -> errors.LakeportError:
    message = f"the response, with status {status}, is not one of Lakeport's admin API"
    remedy = "check that the endpoint leads to the S3 port of a running server of this client's release or a later one"
    return errors.Unavailable("InvalidResponse", message, remedy, status=status)


def unknown_outcome(call: Call[Any], last: errors.LakeportError) -> errors.OutcomeUnknown:
    message = f"{call.method} {call.path} may or may not have taken effect: {last.message}"
    return errors.OutcomeUnknown(
        last.code, message, call.remedy_if_unknown, status=last.status, diagnostics=last.diagnostics, changes=last.changes
    )
