"""The load's S3 clients against a server that pauses."""

import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import boto3
from botocore.config import Config
from load.connections import set_send_timeout


class SlowReader(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_PUT(self):
        time.sleep(2)
        received = len(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(200)
        self.send_header("ETag", str(received))
        self.send_header("Content-Length", "0")
        self.end_headers()


def test_an_upload_outlasts_the_connect_timeout():
    with ThreadingHTTPServer(("127.0.0.1", 0), SlowReader) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        s3 = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{server.server_port}", region_name="us-east-1",
                          aws_access_key_id="key", aws_secret_access_key="secret",
                          config=Config(connect_timeout=1, retries={"max_attempts": 0}))
        set_send_timeout(s3, 60)
        # More than the sockets' buffers hold.
        assert s3.put_object(Bucket="bucket", Key="key", Body=bytes(32 << 20))["ETag"] == str(32 << 20)
