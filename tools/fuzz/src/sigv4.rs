//! SigV4 in headers and in presigned URLs. An input is a request target, then one header per line.

use crate::Target;
use http::request::Parts;
use lakeport_gateway::sigv4::{keys::derive, verify::parse_claim};
use lakeport_types::TimestampMs;

pub(crate) const TARGET: Target = Target { name: "sigv4", run, seeds };

fn run(input: &[u8]) -> bool {
    let Some(parts) = request(input) else {
        return false;
    };
    let Ok(claim) = parse_claim(&parts) else {
        return false;
    };
    claim.check_time(TimestampMs(1_709_200_800_000)).ok();
    let key = derive("a secret that the fuzzer does not know", &claim.scope);
    let checked = claim.check_signature(&parts, "GET", &key);
    assert!(checked.is_err(), "a signature made without the key passed");
    true
}

fn request(input: &[u8]) -> Option<Parts> {
    let mut lines = input.split(|byte| *byte == b'\n');
    let mut request = http::Request::get(lines.next()?);
    for line in lines {
        let colon = line.iter().position(|byte| *byte == b':')?;
        request = request.header(&line[..colon], &line[colon + 1..]);
    }
    Some(request.body(()).ok()?.into_parts().0)
}

fn seeds() -> Vec<Vec<u8>> {
    let signature = "0f".repeat(32);
    let header = format!(
        "/b/a%20b?list-type=2&prefix=%C3%A9\nhost:h\nx-amz-date:20240229T100000Z\nx-amz-security-token:t\n\
         x-amz-content-sha256:UNSIGNED-PAYLOAD\nauthorization:AWS4-HMAC-SHA256 \
         Credential=AK/20240229/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-content-sha256;x-amz-date;x-amz-security-token, \
         Signature={signature}"
    );
    let presigned = format!(
        "/b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AK%2F20240229%2Fus-east-1%2Fs3%2Faws4_request\
         &X-Amz-Date=20240229T100000Z&X-Amz-Expires=3600&X-Amz-SignedHeaders=host&X-Amz-Signature={signature}\nhost:h"
    );
    vec![header.into_bytes(), presigned.into_bytes()]
}
