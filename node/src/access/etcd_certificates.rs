//! Verifies etcd client certificates, whose common name is the user name.
//!
//! They may be issued by the cluster's own CAs or by those in `tls.etcd_authorities`. Certificates with only a common
//! name are often X.509 version 1, which rustls rejects. We accept those if a trusted CA signed them directly.

use std::{path::Path, sync::Arc};

use raftdeck_shared::certificate::{provider, read_authorities, read_certificates};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use webpki::RawPublicKeyEntity;
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, time::ASN1Time, x509::X509Version};

/// A set of trusted CAs, with rustls's verifier for them.
#[derive(Debug)]
struct CertificateAuthorities {
    verifier: Arc<dyn ClientCertVerifier>,
    certificates: Vec<CertificateDer<'static>>,
}

#[derive(Debug)]
pub(crate) struct ClientCertificates {
    cluster_cas: CertificateAuthorities,
    extra_cas: Option<CertificateAuthorities>,
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    parse_x509_certificate(certificate).map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding.into())
}

fn public_key<'a>(certificate: &X509Certificate<'a>) -> SubjectPublicKeyInfoDer<'a> {
    certificate.tbs_certificate.subject_pki.raw.into()
}

/// Returns whether `signature` is a valid signature of `message` by the key of `signer`, under any of `algorithms`.
fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = public_key(signer);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// Returns a certificate's common name, or an empty string if it has none.
#[must_use]
pub(crate) fn common_name(certificate: &CertificateDer<'_>) -> String {
    let name = parse(certificate)
        .ok()
        .and_then(|parsed| Some(parsed.subject().iter_common_name().last()?.as_str().ok()?.to_owned()));
    name.unwrap_or_default()
}

impl CertificateAuthorities {
    fn read(path: &Path) -> Result<CertificateAuthorities, String> {
        let verifier = WebPkiClientVerifier::builder_with_provider(read_authorities(path)?, provider()).build();
        Ok(CertificateAuthorities {
            verifier: verifier.map_err(|error| error.to_string())?,
            certificates: read_certificates(path)?,
        })
    }

    /// Verifies the certificate that a client has shown. `chain` holds its intermediate certificates.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let parsed = parse(leaf)?;
        if parsed.version() != X509Version::V1 {
            return self.verifier.verify_client_cert(leaf, chain, now);
        }
        // rustls rejects version 1, so we check the issuer's signature and the validity period ourselves.
        let signed = parsed.tbs_certificate.as_ref();
        let signature = &parsed.signature_value.data;
        let algorithms = provider().signature_verification_algorithms.all;
        let mut issuers =
            self.certificates.iter().flat_map(parse).filter(|ca| ca.subject().as_raw() == parsed.issuer().as_raw());
        if !issuers.any(|ca| has_signed(&ca, algorithms, signed, signature)) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        let is_valid =
            ASN1Time::from_timestamp(now.as_secs().cast_signed()).is_ok_and(|now| parsed.validity().is_valid_at(now));
        if is_valid { Ok(ClientCertVerified::assertion()) } else { Err(CertificateError::Expired.into()) }
    }

    /// Returns whether these CAs issued a chain, which starts with the client's own certificate.
    fn have_issued(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain.split_first().is_some_and(|(leaf, rest)| self.verify(leaf, rest, UnixTime::now()).is_ok())
    }
}

impl ClientCertificates {
    /// Reads the cluster's own CAs, and the additional CAs named in the settings, if any.
    ///
    /// # Errors
    /// The error names the file and says what is wrong with it.
    pub(crate) fn read(cluster_cas: &Path, extra_cas: Option<&Path>) -> Result<ClientCertificates, String> {
        let cluster_cas = CertificateAuthorities::read(cluster_cas)?;
        let extra_cas = extra_cas.map(CertificateAuthorities::read).transpose()?;
        let subjects = extra_cas
            .iter()
            .chain([&cluster_cas])
            .flat_map(|authorities| authorities.verifier.root_hint_subjects())
            .cloned()
            .collect();
        Ok(ClientCertificates {
            cluster_cas,
            extra_cas,
            subjects,
            algorithms: provider().signature_verification_algorithms,
        })
    }

    /// Returns whether a chain that passed the handshake was issued by the cluster's own CAs.
    #[must_use]
    pub(crate) fn is_from_cluster_ca(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.extra_cas.is_none() || self.cluster_cas.have_issued(chain)
    }

    /// Returns whether a chain was issued by the additional CAs named in the settings.
    #[must_use]
    pub(crate) fn is_from_extra_ca(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.extra_cas.as_ref().is_some_and(|extra_cas| extra_cas.have_issued(chain))
    }
}

impl ClientCertVerifier for ClientCertificates {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match (self.cluster_cas.verify(leaf, chain, now), &self.extra_cas) {
            (Err(_), Some(extra_cas)) => extra_cas.verify(leaf, chain, now),
            (verified, _) => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // Verify with the certificate's raw public key, so that version 1 certificates work too.
        let algorithms = self
            .algorithms
            .mapping
            .iter()
            .find(|(scheme, _)| *scheme == signed.scheme)
            .map_or(&[][..], |(_, algorithms)| algorithms);
        match has_signed(&parse(leaf)?, algorithms, message, signed.signature()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(&parse(leaf)?), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
