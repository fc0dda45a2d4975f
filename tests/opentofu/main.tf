# Every S3 resource whose settings Lakeport accepts. `second` changes them in place.
variable "second" { default = false }

resource "aws_s3_bucket" "data" {
  bucket        = "tofu-data"
  force_destroy = true
  tags          = { team = var.second ? "b" : "a", "cost centre" = "" }
}

resource "aws_s3_bucket" "vault" {
  bucket              = "tofu-vault"
  object_lock_enabled = true
  force_destroy       = true
}

resource "aws_s3_bucket_versioning" "data" {
  bucket = aws_s3_bucket.data.id
  versioning_configuration {
    status     = var.second ? "Suspended" : "Enabled"
    mfa_delete = "Disabled"
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "data" {
  bucket                                 = aws_s3_bucket.data.id
  transition_default_minimum_object_size = var.second ? "varies_by_storage_class" : null
  rule {
    id     = "prefix"
    status = "Enabled"
    filter { prefix = "logs/" }
    expiration { days = 30 }
  }
  rule {
    id     = "empty filter"
    status = "Enabled"
    filter {}
    abort_incomplete_multipart_upload { days_after_initiation = 7 }
    expiration { expired_object_delete_marker = true }
  }
  rule {
    id     = "no filter"
    status = "Disabled"
    noncurrent_version_expiration {
      noncurrent_days           = 3
      newer_noncurrent_versions = 2
    }
  }
  rule {
    id     = "prefix outside a filter"
    status = "Enabled"
    prefix = "old/"
    expiration { date = "2099-01-01T00:00:00Z" }
  }
  rule {
    id     = "tag"
    status = "Enabled"
    filter {
      tag {
        key   = "tmp"
        value = ""
      }
    }
    expiration { days = 1 }
  }
  rule {
    id     = "larger"
    status = "Enabled"
    filter { object_size_greater_than = 1000000 }
    expiration { days = 400 }
  }
  rule {
    id     = "smaller"
    status = "Enabled"
    filter { object_size_less_than = 2 }
    expiration { days = 400 }
  }
  rule {
    id     = "all conditions"
    status = "Enabled"
    filter {
      and {
        prefix                   = "a&b/"
        tags                     = { z = "1", a = "2" }
        object_size_greater_than = 10
        object_size_less_than    = 20
      }
    }
    expiration { days = 5 }
  }
  rule {
    id     = "tags only"
    status = "Enabled"
    filter {
      and { tags = { z = "1", a = "2" } }
    }
    noncurrent_version_expiration { noncurrent_days = 5 }
  }
}

resource "aws_s3_bucket_ownership_controls" "data" {
  bucket = aws_s3_bucket.data.id
  rule { object_ownership = "BucketOwnerEnforced" }
}

resource "aws_s3_bucket_ownership_controls" "vault" {
  bucket = aws_s3_bucket.vault.id
  rule { object_ownership = var.second ? "ObjectWriter" : "BucketOwnerPreferred" }
}

resource "aws_s3_bucket_acl" "vault" {
  bucket = aws_s3_bucket.vault.id
  acl    = "private"
}

resource "aws_s3_bucket_server_side_encryption_configuration" "data" {
  bucket = aws_s3_bucket.data.id
  rule {
    apply_server_side_encryption_by_default { sse_algorithm = "AES256" }
    bucket_key_enabled       = !var.second
    blocked_encryption_types = [var.second ? "NONE" : "SSE-C"]
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "vault" {
  bucket = aws_s3_bucket.vault.id
  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = "arn:aws:kms:us-east-1:000000000000:key/tofu"
    }
    bucket_key_enabled = true
  }
}

resource "aws_s3_bucket_object_lock_configuration" "vault" {
  bucket = aws_s3_bucket.vault.id
  rule {
    default_retention {
      mode  = "GOVERNANCE"
      days  = var.second ? null : 2
      years = var.second ? 1 : null
    }
  }
}

resource "aws_s3_bucket_cors_configuration" "data" {
  bucket = aws_s3_bucket.data.id
  cors_rule {
    id              = "app"
    allowed_origins = ["https://*.example.net"]
    allowed_methods = ["PUT", "GET"]
    allowed_headers = ["*"]
    expose_headers  = ["ETag"]
    max_age_seconds = 300
  }
  cors_rule {
    allowed_origins = ["*"]
    allowed_methods = ["GET"]
  }
}

resource "aws_s3_bucket_public_access_block" "data" {
  bucket              = aws_s3_bucket.data.id
  block_public_acls   = true
  block_public_policy = var.second
}

resource "aws_s3_bucket_policy" "data" {
  bucket = aws_s3_bucket.data.id
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Deny", Principal = "*", Action = "s3:PutObject", Resource = "${aws_s3_bucket.data.arn}/closed/*" }]
  })
}

resource "aws_s3_bucket_request_payment_configuration" "data" {
  bucket = aws_s3_bucket.data.id
  payer  = "BucketOwner"
}

resource "aws_s3_bucket_accelerate_configuration" "data" {
  bucket = aws_s3_bucket.data.id
  status = "Suspended"
}

resource "aws_s3_object" "page" {
  bucket                 = aws_s3_bucket.data.id
  key                    = "site/index.html"
  content                = var.second ? "two" : "one"
  etag                   = md5(var.second ? "two" : "one")
  acl                    = "private"
  cache_control          = "max-age=60"
  content_disposition    = "inline"
  content_encoding       = "identity,br"
  content_language       = "de"
  content_type           = "text/html"
  website_redirect       = "/other"
  storage_class          = "REDUCED_REDUNDANCY"
  server_side_encryption = "AES256"
  metadata               = { author = "me" }
  tags                   = { kind = "a b+c" }
}

resource "aws_s3_object" "record" {
  bucket                        = aws_s3_bucket.vault.id
  key                           = "record"
  content                       = "record"
  checksum_algorithm            = "SHA256"
  kms_key_id                    = "arn:aws:kms:us-east-1:000000000000:key/tofu"
  bucket_key_enabled            = true
  object_lock_mode              = "GOVERNANCE"
  object_lock_retain_until_date = var.second ? "2099-02-01T00:00:00Z" : "2099-01-01T00:00:00Z"
  object_lock_legal_hold_status = var.second ? "OFF" : "ON"
  force_destroy                 = true
}

resource "aws_s3_object_copy" "page" {
  bucket                 = aws_s3_bucket.data.id
  key                    = "copy"
  source                 = "${aws_s3_bucket.data.id}/${aws_s3_object.page.key}"
  server_side_encryption = "aws:kms"
  bucket_key_enabled     = true
  tagging_directive      = "REPLACE"
  tags                   = { kind = "copy" }
}
