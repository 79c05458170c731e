//! Turns TLS errors into faults that name their cause and its remedy.

use crate::client::fault::{Fault, FaultKind};
use crate::escape::escape;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription as Alert, CertificateError, Error, OtherError};
use std::io;
use std::time::Duration;

/// Returns the fault for a server that did not answer the TLS handshake. The usual cause is a Redis
/// without TLS, which mistakes the handshake for the start of a command and waits for the rest.
pub(super) fn handshake_timeout_fault(after: Duration) -> Fault {
    Fault::timeout("no answer to the TLS handshake", after)
        .with_hint("if this port does not use TLS, write redis:// instead of rediss://")
}

/// Converts an I/O error of a TLS or plain connection into a [`Fault`].
pub(super) fn fault_from_io_error(error: &io::Error) -> Fault {
    let from_tls = error.get_ref().and_then(|error| error.downcast_ref());
    from_tls.map_or_else(|| Fault::disconnected(error), fault_from_tls_error)
}

fn fault_from_tls_error(error: &Error) -> Fault {
    let (text, hint) = match error {
        Error::InvalidCertificate(cause) => explain_invalid_certificate(cause),
        Error::AlertReceived(Alert::HandshakeFailure) => (
            "the server requires a client certificate, or has no cipher or key type in common with us"
                .to_owned(),
            "pass one with --cert FILE and --cert-key FILE; or give the server a GCM or ChaCha20 \
             cipher, and a key that is not P-521",
        ),
        Error::AlertReceived(Alert::CertificateRequired) => (
            "the server requires a client certificate".to_owned(),
            "pass one with --cert FILE and --cert-key FILE",
        ),
        Error::AlertReceived(_) => (
            format!("the server rejected the TLS connection ({error})"),
            "see --cert and --cert-key, and the server's log",
        ),
        Error::InvalidMessage(_) => {
            return Fault::no_answer("the server does not speak TLS")
                .with_hint("write redis:// instead of rediss://");
        }
        _ => (format!("TLS failed: {error}"), "see the server's log"),
    };
    Fault::new(FaultKind::Untrusted, escape(text.as_bytes())).with_hint(hint)
}

/// Returns why the server's certificate was rejected, and a hint. The verifier does not say which
/// certificate of the chain an error is about.
fn explain_invalid_certificate(cause: &CertificateError) -> (String, &'static str) {
    use CertificateError::{
        ApplicationVerificationFailure, BadSignature, Expired, ExpiredContext,
        NotValidForNameContext, NotValidYet, NotValidYetContext, UnknownIssuer,
        UnsupportedSignatureAlgorithmContext, UnsupportedSignatureAlgorithmForPublicKeyContext,
    };
    let (text, hint) = match (cause, verifier_error(cause)) {
        (ApplicationVerificationFailure, _) => (
            "its certificate is self-signed",
            "copy it from the server, and pass it with --cacert FILE",
        ),
        (UnknownIssuer, _) => (
            "its certificate is signed by an unknown authority",
            "pass the certificate of the authority that signed it with --cacert FILE",
        ),
        (BadSignature, _) => (
            "its certificate's signature does not match the trusted authority of that name",
            "if the authority was recreated, pass its current certificate with --cacert FILE",
        ),
        (NotValidForNameContext { expected, presented }, _) => {
            return explain_wrong_name(expected, presented);
        }
        (Expired | ExpiredContext { .. }, _) => (
            "its certificate, or one in its chain, has expired",
            "renew the expired certificate, or check this host's clock",
        ),
        (NotValidYet | NotValidYetContext { .. }, _) => {
            ("its certificate, or one in its chain, is not valid yet", "check this host's clock")
        }
        (
            UnsupportedSignatureAlgorithmContext { .. }
            | UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            _,
        ) => (
            "its certificate, or one in its chain, is signed with an unsupported algorithm",
            "sign it again with SHA-256, by an authority whose key is RSA, P-256 or P-384",
        ),
        (_, Some(webpki::Error::UnsupportedCertVersion)) => (
            "its certificate, or one in its chain, is X.509 version 1, but only version 3 is supported",
            "if that is the authority's certificate, pass it with --cacert FILE\n\
             otherwise sign it again with an extension: openssl x509 -req -extfile FILE, where \
             FILE has subjectAltName=DNS:HOST or subjectAltName=IP:ADDRESS",
        ),
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => (
            "its certificate is marked as an authority (CA:TRUE)",
            "sign it again without that mark; for openssl req, add -addext basicConstraints=CA:FALSE",
        ),
        _ => {
            return (
                format!("its certificate cannot be used (invalid peer certificate: {cause})"),
                "give the server a new X.509 v3 certificate with a subjectAltName",
            );
        }
    };
    (text.to_owned(), hint)
}

/// Returns the DNS name or IP address in one of a certificate's names, which the verifier formats as
/// `DnsName("h")` or `IpAddress(::1)`. Returns `None` for a name of another kind, such as a URI.
fn host_in(presented: &str) -> Option<&str> {
    let dns_name = || presented.strip_prefix("DnsName(\"")?.strip_suffix("\")");
    dns_name().or_else(|| presented.strip_prefix("IpAddress(")?.strip_suffix(')'))
}

fn explain_wrong_name(expected: &ServerName<'_>, presented: &[String]) -> (String, &'static str) {
    let names: Vec<_> = presented.iter().filter_map(|name| host_in(name)).collect();
    let host = expected.to_str();
    if names.is_empty() {
        (
            "its certificate names no host: it has no subjectAltName with a DNS name or an IP \
             address, and a CN does not count"
                .to_owned(),
            "copy that certificate from the server, and pass it with --cacert FILE",
        )
    } else if matches!(expected, ServerName::IpAddress(_)) && names.contains(&&*host) {
        (
            format!("its certificate lists {host} as a DNS name, not as an IP address"),
            "sign it again with subjectAltName=IP:ADDRESS instead of DNS:ADDRESS",
        )
    } else {
        (
            format!("its certificate is for {}, not for {host}", names.join(", ")),
            "connect to one of these names, or set the expected name with --sni NAME",
        )
    }
}

/// Returns the verifier's own error, if rustls has no variant for it.
fn verifier_error(cause: &CertificateError) -> Option<&webpki::Error> {
    let CertificateError::Other(OtherError(error)) = cause else { return None };
    error.downcast_ref()
}

/// Whether `error` rejects an X.509 version 1 certificate.
pub fn is_certificate_of_version_1(error: &Error) -> bool {
    let Error::InvalidCertificate(cause) = error else { return false };
    matches!(verifier_error(cause), Some(webpki::Error::UnsupportedCertVersion))
}
