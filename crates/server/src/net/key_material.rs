//! The TLS settings of a member.

use crate::base::urls::Url;
use crate::net::tls::Credentials;
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::tls::{Side, TlsSettings};
use crate::settings::typed_values::urls;
use std::sync::Arc;

/// Reads the certificates of a side; `None` if its flags name none.
pub fn credentials(
    given: &Flags,
    side: Side,
    warnings: &mut Vec<String>,
) -> Result<Option<Arc<Credentials>>, ConfigError> {
    let flags: &[&str] = match side {
        Side::Clients => &["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"],
        Side::Peers => &["listen-peer-urls"],
    };
    let lists: Vec<Vec<Url>> =
        flags.iter().map(|flag| urls(given, flag)).collect::<Result<_, _>>()?;
    let listened: Vec<&Url> = lists.iter().flatten().collect();
    let settings = TlsSettings::of_flags(given, side, &listened, warnings);
    settings.and_then(|it| it.map(Credentials::new).transpose()).map_err(ConfigError::Conflict)
}
