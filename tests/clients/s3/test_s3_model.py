"""Every operation and input field of botocore's S3 model is implemented, or refused with nothing changed."""

import datetime
import uuid

import botocore.session
import pytest
from botocore.exceptions import ClientError
from conftest import ENDPOINT, empty, make_client
from s3_raw import signed

MODEL = botocore.session.get_session().get_service_model("s3")
DATA = b"0123456789"
TAGS = {"TagSet": [{"Key": "a", "Value": "1"}]}
IMPLEMENTED = """
    ListBuckets CreateBucket DeleteBucket HeadBucket GetBucketLocation GetBucketPolicy GetBucketVersioning PutBucketVersioning
    GetBucketAcl PutBucketAcl GetBucketTagging PutBucketTagging DeleteBucketTagging ListObjects ListObjectsV2 ListObjectVersions
    ListMultipartUploads GetObject HeadObject GetObjectAttributes PutObject CopyObject DeleteObject DeleteObjects GetObjectAcl
    PutObjectAcl GetObjectTagging PutObjectTagging DeleteObjectTagging CreateMultipartUpload UploadPart UploadPartCopy
    CompleteMultipartUpload AbortMultipartUpload ListParts""".split()
# Input fields of these operations, by what the server does with them.
REFUSED = ("Grant", "SSEKMSEncryptionContext", "WriteOffsetBytes", "ChecksumSHA512", "ChecksumMD5", "ChecksumXXHASH", "BucketNamespace")
# These fields, and the operations below, have tests of their own.
GOVERNANCE = ("SSECustomer", "SSEKMSKeyId", "CopySourceSSECustomer", "ServerSideEncryption", "BucketKeyEnabled", "ObjectLockMode",
              "ObjectLockRetainUntilDate", "ObjectLockLegalHoldStatus", "ObjectLockEnabledForBucket", "BypassGovernanceRetention",
              "ObjectOwnership")
CONFIGURATIONS = ("BucketLifecycle", "BucketPolicy", "PublicAccessBlock", "BucketCors", "BucketEncryption", "ObjectLockConfiguration",
                  "ObjectRetention", "ObjectLegalHold", "OwnershipControls", "BucketAccelerate", "BucketRequestPayment", "GetBucketLogging",
                  "GetBucketWebsite", "GetBucketReplication", "BucketNotification")
# There is no billing, MFA, archive or annotation that they could act on.
NO_EFFECT = {"RequestPayer", "MFA", "OptionalObjectAttributes", "AnnotationDirective"}
HONOURED = set("""
    ACL AccessControlPolicy Body Bucket BucketRegion CacheControl ChecksumAlgorithm ChecksumCRC32 ChecksumCRC32C ChecksumCRC64NVME
    ChecksumMode ChecksumSHA1 ChecksumSHA256 ChecksumType ContentDisposition ContentEncoding ContentLanguage ContentLength ContentMD5
    ContentType ContinuationToken CopySource CopySourceIfMatch CopySourceIfModifiedSince CopySourceIfNoneMatch CopySourceIfUnmodifiedSince
    CopySourceRange CreateBucketConfiguration Delete Delimiter EncodingType ExpectedBucketOwner ExpectedSourceBucketOwner Expires
    FetchOwner IfMatch IfMatchInitiatedTime IfMatchLastModifiedTime IfMatchSize IfModifiedSince IfNoneMatch IfUnmodifiedSince Key KeyMarker
    Marker MaxBuckets MaxKeys MaxParts MaxUploads Metadata MetadataDirective MpuObjectSize MultipartUpload ObjectAttributes PartNumber
    PartNumberMarker Prefix Range ResponseCacheControl ResponseContentDisposition ResponseContentEncoding ResponseContentLanguage
    ResponseContentType ResponseExpires StartAfter StorageClass Tagging TaggingDirective UploadId UploadIdMarker VersionId VersionIdMarker
    VersioningConfiguration WebsiteRedirectLocation""".split())


def sample(shape):
    """The smallest value of a shape."""
    if shape.type_name == "structure":
        names = list(shape.members)[:1] if shape.is_tagged_union else shape.required_members
        return {name: sample(shape.members[name]) for name in names}
    if shape.type_name == "string":
        return shape.enum[0] if shape.enum else "x"
    if shape.type_name == "list":
        return [sample(shape.member)]
    return {"blob": b"x", "boolean": True, "timestamp": datetime.datetime(2030, 1, 1), "map": {}}.get(shape.type_name, 1)


class Scene:
    """A bucket with tags, two objects and an upload, and an empty bucket."""

    def __init__(self):
        self.s3 = s3 = make_client(inject_host_prefix=False, parameter_validation=False)
        s3.meta.events.register("before-send", self.check_host)
        self.bucket, self.empty = (f"model-{uuid.uuid4().hex[:12]}" for _ in range(2))
        for name in (self.bucket, self.empty):
            s3.create_bucket(Bucket=name)
        s3.put_bucket_tagging(Bucket=self.bucket, Tagging=TAGS)
        s3.put_object(Bucket=self.bucket, Key="source", Body=b"source")
        s3.put_object(Bucket=self.bucket, Key="k", Body=DATA, Tagging="a=1")
        self.upload = s3.create_multipart_upload(Bucket=self.bucket, Key="k")["UploadId"]
        self.etag = s3.upload_part(Bucket=self.bucket, Key="k", UploadId=self.upload, PartNumber=1, Body=b"part")["ETag"]

    @staticmethod
    def check_host(request, **_):
        assert request.url.startswith(ENDPOINT), request.url

    def state(self):
        at = {"Bucket": self.bucket}
        return (signed("GET", f"/{self.bucket}?versions&metadata=true").text, self.s3.get_bucket_tagging(**at)["TagSet"],
                self.s3.list_parts(**at, Key="k", UploadId=self.upload)["Parts"], len(self.s3.list_multipart_uploads(**at)["Uploads"]),
                [bucket["Name"] for bucket in self.s3.list_buckets(Prefix="model-")["Buckets"]])

    def call(self, name, **more):
        """Calls an operation with valid arguments, and returns status and error code."""
        shape = MODEL.operation_model(name).input_shape
        valid = {"Bucket": self.bucket, "Key": "k", "UploadId": self.upload, "CopySource": f"{self.bucket}/source", "Tagging": TAGS,
                 "RenameSource": f"{self.bucket}/source", "VersioningConfiguration": {"Status": "Enabled"}}
        arguments = {member: valid.get(member, value) for member, value in sample(shape).items()} | {
            "CompleteMultipartUpload": {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": self.etag}]}},
            "PutBucketAcl": {"ACL": "private"}, "PutObjectAcl": {"ACL": "private"}, "DeleteBucket": {"Bucket": self.empty},
        }.get(name, {})
        try:
            response = getattr(self.s3, botocore.xform_name(name))(**arguments | more)
        except ClientError as error:
            response = error.response
        return response["ResponseMetadata"]["HTTPStatusCode"], response.get("Error", {}).get("Code")


@pytest.fixture
def scene():
    scene = Scene()
    yield scene
    for bucket in scene.s3.list_buckets(Prefix="model-")["Buckets"]:
        empty(scene.s3, bucket["Name"])


@pytest.mark.ci
@pytest.mark.parametrize("name", IMPLEMENTED)
def test_implemented_operation(scene, name):
    status, code = scene.call(name)
    assert (status, code) == (404, "NoSuchBucketPolicy") if name == "GetBucketPolicy" else status in (200, 204), code


def test_all_other_operations_are_refused(scene):
    before = scene.state()
    others = sorted(name for name in set(MODEL.operation_names) - set(IMPLEMENTED) if not any(part in name for part in CONFIGURATIONS))
    assert {"PutObjectAnnotation", "RenameObject", "UpdateObjectEncryption", "DeleteBucketMetadataConfiguration"} < set(others)
    for name in others:
        members = MODEL.operation_model(name).input_shape.members
        for more in [{}, {"Bucket": scene.empty}] if "Bucket" in members else [{}]:
            assert scene.call(name, **more) == (501, "NotImplemented"), name
        assert scene.state() == before, name


def test_every_input_field_is_accounted_for(scene):
    before = scene.state()
    for name in IMPLEMENTED:
        operation = MODEL.operation_model(name)
        for member, shape in operation.input_shape.members.items():
            if not member.startswith(REFUSED):
                assert member in HONOURED | NO_EFFECT or member.startswith(GOVERNANCE), f"{name}.{member}"
            elif operation.http["method"] in ("PUT", "POST"):
                assert scene.call(name, **{member: sample(shape)})[0] == 501, f"{name}.{member}"
    assert scene.state() == before


def test_the_allow_lists_have_every_query_parameter_of_the_model(scene):
    for name in IMPLEMENTED:
        for member, shape in MODEL.operation_model(name).input_shape.members.items():
            if shape.serialization.get("location") == "querystring":
                assert scene.call(name, **{member: sample(shape)})[0] < 500, f"{name}.{member}"


def test_writes_refuse_parameters_of_other_operations(scene):
    before = scene.state()
    targets = [("PUT", f"/{scene.bucket}/k"), ("DELETE", f"/{scene.bucket}/k"), ("DELETE", f"/{scene.empty}"), ("PUT", "/model-never")]
    for query in ("future", "future=1", "partNumber=1", "uploads", "Tagging", "versionid=1", "attributes", "x-minio-force-delete=true"):
        for method, path in targets:
            answer = signed(method, f"{path}?{query}")
            assert answer.status_code == 501 and query.split("=")[0] in answer.text, (method, path, query)
    for method, query in (("PUT", "uploadId=abc"), ("PUT", "uploadId="), ("PUT", "versionId=null"), ("DELETE", "acl"),
                          ("DELETE", "retention"), ("DELETE", f"uploadId={scene.upload}&partNumber=1"), ("POST", "uploads&restore")):
        assert signed(method, f"/{scene.bucket}/k?{query}").status_code == 501, (method, query)
    assert signed("PUT", f"/{scene.bucket}/k?x-id=CopyObject").status_code == 400
    assert scene.state() == before
    assert signed("PUT", f"/{scene.bucket}/k?x-id=PutObject&x-job=7&response-content-type=a", b"new").status_code == 200


def test_reads_ignore_only_what_cannot_change_the_result(scene):
    for query in ("x-id=GetObject", "_=1700000000", "v=2", "1700000000", "versionId="):
        assert signed("GET", f"/{scene.bucket}/k?{query}").content == DATA, query
    for query in ("future", "annotation=1", "lambdaArn=a", "versionid=1", "versions"):
        assert signed("GET", f"/{scene.bucket}/k?{query}").status_code == 501, query
    for query, status in (("fetch-owner=true", 200), ("list-type=2&marker=", 200), ("location&prefix=a", 200), ("list-type=3", 501),
                          ("list-type=2&marker=k", 501), ("start-after=k", 501), ("Prefix=s", 501), ("events=a", 400), ("future", 501)):
        assert signed("GET", f"/{scene.bucket}?{query}").status_code == status, query


def test_headers_that_ask_for_missing_features_are_refused(scene):
    before = scene.state()
    copy = {"x-amz-copy-source": f"{scene.bucket}/source"}
    long_ago = {"If-Unmodified-Since": "Sun, 06 Nov 1994 08:49:37 GMT"}
    for method, headers in (
        ("PUT", {"Content-Range": "bytes 0-0/10"}), ("PUT", long_ago), ("PUT", copy | {"x-amz-copy-source-range": "bytes=0-1"}),
        ("PUT", {"x-amz-rename-source": "source"}), ("PUT", {"x-amz-meta-snowball-auto-extract": "true"}),
        ("PUT", {"x-minio-source-mtime": "2020-01-01T00:00:00Z"}), ("GET", {"x-minio-extract": "true"}),
        ("PUT", {"x-amz-object-lock-event-hold": "ON"}), ("PUT", {"x-amz-object-lock-event-hold-duration-days": "1"}),
        ("DELETE", long_ago), ("DELETE", {"If-None-Match": "*"}), ("DELETE", {"x-minio-force-delete": "true"}),
    ):
        assert signed(method, f"/{scene.bucket}/k", headers=headers).status_code == 501, (method, headers)
    for setting in ("<ExcludedPrefixes><Prefix>tmp/</Prefix></ExcludedPrefixes>", "<ExcludeFolders>true</ExcludeFolders>"):
        body = f"<VersioningConfiguration><Status>Enabled</Status>{setting}</VersioningConfiguration>"
        assert signed("PUT", f"/{scene.bucket}?versioning", body.encode()).status_code == 501
    assert "Status" not in scene.s3.get_bucket_versioning(Bucket=scene.bucket)
    directory = {"Bucket": {"Type": "Directory"}}
    assert scene.call("CreateBucket", Bucket="model-never", CreateBucketConfiguration=directory)[0] == 501
    assert scene.state() == before
