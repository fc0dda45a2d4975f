"""S3 requests by hand: what no client library would send."""

import datetime
import hashlib
import hmac
import http.client
import socket
import urllib.parse

import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

HOST, PORT = urllib.parse.urlsplit(ENDPOINT).hostname, urllib.parse.urlsplit(ENDPOINT).port


def signed(method, path, body=b"", headers=None, sent=None):
    """A request with a signature in its header, over whatever path and headers; `sent` is the body that
    goes out instead of the signed one."""
    request = AWSRequest(method=method, url=f"{ENDPOINT}{path}", data=body, headers=headers or {})
    S3SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), "s3", "us-east-1").add_auth(request)
    return requests.request(method, request.url, data=body if sent is None else sent, headers=dict(request.headers))


def raw(text):
    """Bytes to the socket, and everything that comes back."""
    with socket.create_connection((HOST, PORT), timeout=20) as s:
        s.sendall(text)
        s.shutdown(socket.SHUT_WR)
        answer = b""
        while piece := s.recv(65536):
            answer += piece
    return answer


class Chunked:
    """An aws-chunked upload in one of its three forms, with hooks to spoil it."""

    def __init__(self, bucket, key, pieces, trailer=None, is_signed=True, length=None, headers=None):
        now = datetime.datetime.now(datetime.timezone.utc)
        self.bucket, self.key, self.pieces, self.trailer, self.is_signed = bucket, key, pieces, trailer, is_signed
        self.date, self.day = now.strftime("%Y%m%dT%H%M%SZ"), now.strftime("%Y%m%d")
        self.scope = f"{self.day}/us-east-1/s3/aws4_request"
        form = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" if is_signed else "STREAMING-UNSIGNED-PAYLOAD"
        self.form = form + ("-TRAILER" if trailer or not is_signed else "")
        self.headers = {
            "host": f"{HOST}:{PORT}", "x-amz-content-sha256": self.form, "x-amz-date": self.date,
            "x-amz-decoded-content-length": str(sum(map(len, pieces)) if length is None else length)} | (headers or {})
        if trailer:
            self.headers["x-amz-trailer"] = trailer[0]
        self.names = ";".join(sorted(self.headers))
        self.key_bytes = ("AWS4" + SECRET_KEY).encode()
        for part in (self.day, "us-east-1", "s3", "aws4_request"):
            self.key_bytes = hmac.new(self.key_bytes, part.encode(), hashlib.sha256).digest()
        canonical = (f"PUT\n/{bucket}/{key}\n\n" + "".join(f"{n}:{self.headers[n]}\n" for n in sorted(self.headers))
                     + f"\n{self.names}\n{self.form}")
        self.seed = self.sign("AWS4-HMAC-SHA256", hashlib.sha256(canonical.encode()).hexdigest())

    def sign(self, *lines):
        text = "\n".join([lines[0], self.date, self.scope, *lines[1:]])
        return hmac.new(self.key_bytes, text.encode(), hashlib.sha256).hexdigest()

    def body(self, signature=None):
        """The frames; `signature` stands in for every chunk's signature."""
        out, last, empty = b"", self.seed, hashlib.sha256(b"").hexdigest()
        for piece in [*self.pieces, b""]:
            line = f"{len(piece):x}"
            if self.is_signed:
                last = self.sign("AWS4-HMAC-SHA256-PAYLOAD", last, empty, hashlib.sha256(piece).hexdigest())
                line += f";chunk-signature={signature or last}"
            out += line.encode() + b"\r\n" + piece + (b"\r\n" if piece else b"")
        if self.trailer:
            name, value = self.trailer
            out += f"{name}:{value}\r\n".encode()
            if self.is_signed:
                digest = hashlib.sha256(f"{name}:{value}\n".encode()).hexdigest()
                out += f"x-amz-trailer-signature:{self.sign('AWS4-HMAC-SHA256-TRAILER', last, digest)}\r\n".encode()
        return out + b"\r\n"

    def put(self, body=None):
        """Sends the frames, or `body` instead, and gives status and answer."""
        connection = http.client.HTTPConnection(HOST, PORT, timeout=60)
        connection.request("PUT", f"/{self.bucket}/{self.key}", self.body() if body is None else body, self.headers | {
            "content-encoding": "aws-chunked",
            "Authorization": f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{self.scope}, "
                             f"SignedHeaders={self.names}, Signature={self.seed}"})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
