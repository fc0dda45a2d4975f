"""Signature Version 4."""

import hashlib
from datetime import UTC, datetime

from botocore.auth import SIGV4_TIMESTAMP, S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

# The server accepts any region.
REGION = "us-east-1"


class Signer:
    def __init__(self, access_key: str, secret_key: str, session_token: str | None) -> None:
        self._credentials = Credentials(access_key, secret_key, session_token)

    def sign(self, method: str, url: str, headers: dict[str, str], body: bytes) -> dict[str, str]:
        """Returns the headers with those of a signature that covers the body.

        botocore's `add_auth` would log the session token and the signature, so this calls its steps.
        """
        now = datetime.now(UTC).strftime(SIGV4_TIMESTAMP)
        headers = headers | {"X-Amz-Date": now, "X-Amz-Content-SHA256": hashlib.sha256(body).hexdigest()}
        if self._credentials.token:
            headers["X-Amz-Security-Token"] = self._credentials.token
        request = AWSRequest(method, url, headers)
        request.context["timestamp"] = now
        auth = S3SigV4Auth(self._credentials, "s3", REGION)
        signature = auth.signature(auth.string_to_sign(request, auth.canonical_request(request)), request)
        names = auth.signed_headers(auth.headers_to_sign(request))
        authorization = f"AWS4-HMAC-SHA256 Credential={auth.scope(request)}, SignedHeaders={names}, Signature={signature}"
        return headers | {"Authorization": authorization}
