//! An endpoint's signing secrets and `Authorization` value, which are reloaded when their files change.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use http::HeaderValue;
use ordo_tls::{FileStatus, LoadError, Reload};
use parking_lot::Mutex;

use crate::config::{InvalidSetting, WebhookConfig};

const SECRET_FILE: &str = "secret_file";
const AUTHORIZATION_FILE: &str = "authorization_file";
const FILE_BYTES_MAX: u64 = 16 << 10;
/// The lengths of a signing secret, in bytes, that the Standard Webhooks specification allows.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;

/// The paths of one endpoint's secret files, and their last usable contents.
pub(crate) struct WebhookSecrets {
    secret_file: PathBuf,
    authorization_file: Option<PathBuf>,
    loaded: Mutex<(Arc<LoadedSecrets>, Option<LoadError>)>,
}

/// The parsed contents of an endpoint's `secret_file` and `authorization_file`.
#[derive(PartialEq, Eq)]
pub(super) struct LoadedSecrets {
    secrets: Vec<Vec<u8>>,
    pub(super) authorization: Option<HeaderValue>,
}

impl WebhookSecrets {
    pub(crate) fn load(config: &WebhookConfig) -> Result<Self, LoadError> {
        let keys = LoadedSecrets::read(&config.secret_file, config.authorization_file.as_deref())?;
        Ok(Self {
            secret_file: config.secret_file.clone(),
            authorization_file: config.authorization_file.clone(),
            loaded: Mutex::new((Arc::new(keys), None)),
        })
    }

    /// Converts the error about an unusable file into a configuration problem. `table` names the endpoint's table, such
    /// as `send[0]`.
    pub(crate) fn problem(table: &str, error: &LoadError) -> InvalidSetting {
        let allowed = match error.setting {
            SECRET_FILE => "a file with one or two lines, each whsec_ and 24 to 64 bytes in base64",
            _ => "a file with one line, such as \"Bearer TOKEN\"",
        };
        let key = format!("{table}.{}", error.setting);
        InvalidSetting::new(key, format!("unusable: {}", error.text), allowed)
    }

    pub(super) fn keys(&self) -> Arc<LoadedSecrets> {
        Arc::clone(&self.loaded.lock().0)
    }
}

impl Reload for WebhookSecrets {
    fn reload(&self) -> bool {
        let read = LoadedSecrets::read(&self.secret_file, self.authorization_file.as_deref());
        let (keys, last_error) = &mut *self.loaded.lock();
        match read {
            Ok(new) => {
                *last_error = None;
                let is_changed = new != **keys;
                if is_changed {
                    tracing::info!(file = ?self.secret_file, secrets = new.secrets.len(), "reloaded a webhook's secrets");
                    *keys = Arc::new(new);
                }
                is_changed
            }
            Err(error) => {
                if last_error.as_ref() != Some(&error) {
                    tracing::error!(%error, "a webhook's new secrets cannot be used; the previous ones stay in use");
                }
                *last_error = Some(error);
                false
            }
        }
    }

    fn status(&self) -> FileStatus {
        FileStatus {
            error: self.loaded.lock().1.clone(),
            ..FileStatus::default()
        }
    }
}

impl LoadedSecrets {
    /// Returns the value of the `webhook-signature` header, which has one signature for each secret.
    pub(super) fn sign(&self, id: &str, timestamp: u64, body: &[u8]) -> String {
        let sign = |secret: &Vec<u8>| {
            let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
            mac.update(format!("{id}.{timestamp}.").as_bytes());
            mac.update(body);
            format!("v1,{}", STANDARD.encode(mac.sign()))
        };
        self.secrets.iter().map(sign).collect::<Vec<_>>().join(" ")
    }

    fn read(secret_file: &Path, authorization_file: Option<&Path>) -> Result<Self, LoadError> {
        let authorization = |path| read_file(AUTHORIZATION_FILE, path, parse_authorization);
        Ok(Self {
            secrets: read_file(SECRET_FILE, secret_file, parse_secrets)?,
            authorization: authorization_file.map(authorization).transpose()?,
        })
    }
}

fn read_file<T>(
    setting: &'static str,
    path: &Path,
    parse: fn(&str) -> Result<T, String>,
) -> Result<T, LoadError> {
    let error = |text| LoadError { setting, text };
    // An unreadable path is not quoted in the error, because the setting may hold the secret itself by mistake.
    let unreadable = |cause| error(format!("the file cannot be read: {cause}"));
    let invalid = |text: &str| error(format!("{path:?} {text}"));
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(invalid("is not a regular file of at most 16 KiB"));
    }
    let bytes = std::fs::read(path).map_err(unreadable)?;
    let text = ordo_wire::text::decode(&bytes)
        .map_err(|cause| invalid(&format!("is not text: {cause}")))?;
    parse(&text).map_err(|text| invalid(&text))
}

fn parse_secrets(text: &str) -> Result<Vec<Vec<u8>>, String> {
    let parse = |word: &str| {
        let encoded = word
            .strip_prefix("whsec_")
            .ok_or("has a secret without the prefix whsec_")?;
        // The Standard Webhooks libraries accept a secret with or without base64 padding.
        let secret = STANDARD_NO_PAD
            .decode(encoded.trim_end_matches('='))
            .map_err(|_| "has a secret that is not base64")?;
        if SECRET_BYTES.contains(&secret.len()) {
            Ok(secret)
        } else {
            Err(format!("has a secret of {} bytes", secret.len()))
        }
    };
    let secrets: Vec<_> = text
        .split_whitespace()
        .map(parse)
        .collect::<Result<_, _>>()?;
    match secrets.len() {
        1 | 2 => Ok(secrets),
        count => Err(format!("has {count} secrets")),
    }
}

fn parse_authorization(text: &str) -> Result<HeaderValue, String> {
    let value = HeaderValue::from_bytes(text.trim().as_bytes()).ok();
    let value = value.filter(|value| !value.is_empty());
    let mut value = value.ok_or("does not have exactly one line of text")?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::config::WebhookUrl;

    fn secret(byte: u8, length: usize) -> String {
        format!("whsec_{}\n", STANDARD.encode(vec![byte; length]))
    }

    #[test]
    fn a_file_has_one_or_two_secrets_of_the_specified_form() {
        let two = secret(1, 24) + "\r\n" + &secret(2, 64);
        assert_eq!(parse_secrets(&two).unwrap(), [vec![1; 24], vec![2; 64]]);
        let unpadded = secret(1, 32).replace('=', "");
        assert_eq!(parse_secrets(&unpadded).unwrap(), [vec![1; 32]]);
        for (text, error) in [
            (String::new(), "has 0 secrets"),
            (secret(1, 32).repeat(3), "has 3 secrets"),
            (secret(1, 23), "has a secret of 23 bytes"),
            (secret(1, 65), "has a secret of 65 bytes"),
            ("whsec_!".to_owned(), "has a secret that is not base64"),
            ("AAAA".to_owned(), "has a secret without the prefix whsec_"),
        ] {
            assert_eq!(parse_secrets(&text).unwrap_err(), error);
        }
        assert_eq!(parse_authorization("Bearer a\n").unwrap(), "Bearer a");
        assert_eq!(parse_authorization("Key clé").unwrap(), "Key clé");
        assert!(parse_authorization("\n").is_err() && parse_authorization("a\nb").is_err());
    }

    #[test]
    fn a_damaged_file_leaves_the_previous_secrets_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        std::fs::write(&path, secret(1, 32)).unwrap();
        let url = WebhookUrl::parse("http://localhost").unwrap();
        let secrets = WebhookSecrets::load(&WebhookConfig::new(url, &path)).unwrap();
        let sign = || secrets.keys().sign("id", 1, b"body");
        let first = sign();
        assert!(!secrets.reload());
        std::fs::write(&path, "").unwrap();
        assert!(!secrets.reload() && secrets.status().error.is_some());
        assert_eq!(sign(), first);
        std::fs::write(&path, secret(2, 32) + &secret(1, 32)).unwrap();
        assert!(secrets.reload() && secrets.status().error.is_none());
        assert_eq!(sign().split_once(' ').unwrap().1, first);
    }
}
