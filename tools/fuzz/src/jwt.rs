//! Tokens and key sets of OpenID providers. An input is three lines: header, claims and key set.

use crate::Target;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_gateway::fuzz_jwt;

pub(crate) const TARGET: Target = Target { name: "jwt", run, seeds };

fn run(input: &[u8]) -> bool {
    let mut lines = input.splitn(3, |byte| *byte == b'\n');
    let [header, claims, keys] = [(); 3].map(|()| lines.next().unwrap_or_default());
    // Encoded here, so that mutations reach the JSON and not only the base64 decoder.
    let token = [header, claims, &[1; 64]].map(|part| URL_SAFE_NO_PAD.encode(part));
    fuzz_jwt(&token.join("."), keys) | fuzz_jwt(&String::from_utf8_lossy(input), keys)
}

fn seeds() -> Vec<Vec<u8>> {
    let claims = r#"{"iss":"https://idp.example","sub":"a","aud":["app"],"azp":"app","exp":4102444800,"nbf":1.5,"iat":1,"preferred_username":"a","realm":{"roles":["x","y,z"]}}"#;
    let point = URL_SAFE_NO_PAD.encode([2; 32]);
    let modulus = URL_SAFE_NO_PAD.encode([0xc1; 256]);
    let keys = format!(
        r#"{{"keys":[{{"kty":"RSA","kid":"k","use":"sig","n":"{modulus}","e":"AQAB"}},{{"kty":"EC","crv":"P-256","x":"{point}","y":"{point}"}}]}}"#
    );
    let seed = |alg| format!("{{\"alg\":\"{alg}\",\"kid\":\"k\"}}\n{claims}\n{keys}").into_bytes();
    vec![seed("RS256"), seed("ES256")]
}
