//! The signature of an HTML form, which covers its policy alone.

use super::{Authenticator, Signer, Target};
use crate::error::from_auth;
use crate::form::{Fields, Policy};
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, Key};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lakeport_gateway::Credential;
use lakeport_gateway::sigv4::{ALGORITHM, Scope};
use s3s::{S3Result, s3_error};

impl Authenticator {
    /// Who has signed a form, and its policy if that has not expired. An anonymous form needs none.
    pub(crate) async fn authenticate_form(
        &self,
        fields: &Fields,
        target: &Target,
    ) -> S3Result<(Signer, Option<Policy>)> {
        let field = |name: &str| {
            let value = fields.get(name).map(String::as_str);
            value.ok_or_else(|| {
                s3_error!(
                    InvalidArgument,
                    "A signed POST must have a field named '{name}' before the file."
                )
            })
        };
        let has = |names: [&str; 2]| names.iter().any(|name| fields.contains_key(*name));
        let (credential, key, signature) = if has(["x-amz-credential", "x-amz-signature"]) {
            let parts: Vec<&str> = field("x-amz-credential")?.split('/').collect();
            let (&[access_key, date, region, "s3", "aws4_request"], ALGORITHM) =
                (&parts[..], field("x-amz-algorithm")?)
            else {
                return Err(s3_error!(
                    InvalidArgument,
                    "Sign the form with {ALGORITHM} and the credential KEY/DATE/REGION/s3/aws4_request."
                ));
            };
            let scope = Scope {
                date: date.to_owned(),
                region: region.to_owned(),
                service: "s3".to_owned(),
            };
            let signature = hex::decode(field("x-amz-signature")?).unwrap_or_default();
            let credential = self.form_credential(access_key, fields).await?;
            let key = self.keys.get(access_key, &credential.secret, &scope);
            (credential, key, signature)
        } else if has(["awsaccesskeyid", "signature"]) {
            self.check_v2()?;
            let signature = STANDARD.decode(field("signature")?).unwrap_or_default();
            let credential = self.form_credential(field("awsaccesskeyid")?, fields).await?;
            let key =
                Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, credential.secret.expose().as_bytes());
            (credential, key.into(), signature)
        } else {
            let signer = self.anonymous(target).await;
            return Ok((
                signer.ok_or_else(|| {
                    s3_error!(AccessDenied, "Access Denied: the form has no credentials.")
                })?,
                None,
            ));
        };
        let encoded = field("policy")?;
        hmac::verify(&key, encoded.as_bytes(), &signature)
            .map_err(|_| s3_error!(SignatureDoesNotMatch))?;
        let policy = Policy::parse(encoded, self.gateway.clock().wall())?;
        Ok((Signer { principal: credential.principal, is_v2_url: false }, Some(policy)))
    }

    async fn form_credential(&self, access_key: &str, fields: &Fields) -> S3Result<Credential> {
        let token = fields.get("x-amz-security-token").map(String::as_str);
        self.gateway.credential(access_key, token).await.map_err(from_auth)
    }
}
