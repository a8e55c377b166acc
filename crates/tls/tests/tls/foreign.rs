//! Certificates as other CAs and partners make them, with `openssl`.

use super::handshakes::assert_judged;
use super::*;
use ordo_tls::{HandshakeFailureCause, Reload};
use std::fs;
use std::process::Command;

const NAMES: &str = "subjectAltName=DNS:ordo-node-1,DNS:lab.example\n";
const CA: &str = "basicConstraints=critical,CA:TRUE\n";
const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

impl Site {
    fn try_openssl(&self, arguments: &str) -> Result<(), String> {
        let mut command = Command::new("openssl");
        let command = command
            .args(arguments.split_whitespace())
            .current_dir(self.directory.path());
        let output = command.output().unwrap();
        let error = || format!("{arguments}: {}", String::from_utf8_lossy(&output.stderr));
        output.status.success().then_some(()).ok_or_else(error)
    }

    fn openssl(&self, arguments: &str) {
        self.try_openssl(arguments).unwrap();
    }

    fn read(&self, stem: &str) -> IssuedCertificate {
        let text =
            |extension| fs::read_to_string(self.path(&format!("{stem}.{extension}"))).unwrap();
        IssuedCertificate {
            certificate_pem: text("crt"),
            key_pem: text("key"),
            certificate: Certificate::read(&self.path(&format!("{stem}.crt")))
                .unwrap()
                .remove(0),
        }
    }

    /// A site whose CA, unlike Ordo's, may have intermediate CAs.
    fn foreign() -> Self {
        let mut site = Self::new();
        site.openssl(&format!(
            "req -x509 -newkey {P256} -nodes -subj /CN=root -keyout ca.key -out ca.crt"
        ));
        site.ca = site.read("ca");
        site
    }

    /// Makes `STEM.crt` and its key, valid for 9 days unless `options` say otherwise.
    fn sign(&self, stem: &str, issuer: &str, extensions: &str, options: &str) -> IssuedCertificate {
        fs::write(self.path("extensions"), extensions).unwrap();
        self.openssl(&format!(
            "req -newkey {P256} -nodes -subj /CN={stem} -keyout {stem}.key -out request"
        ));
        self.openssl(&format!(
            "x509 -req -in request -CA {issuer}.crt -CAkey {issuer}.key -extfile extensions -days 9 {options} -out {stem}.crt"
        ));
        self.read(stem)
    }

    fn leaf(&self, more: &str, options: &str) -> IssuedCertificate {
        self.sign("leaf", "ca", &format!("{NAMES}{more}"), options)
    }

    /// A certificate followed by the intermediate CA that has issued it.
    fn chain(&self, more: &str, options: &str) -> IssuedCertificate {
        let issuer = self.sign("issuer", "ca", &format!("{CA}{more}"), options);
        let mut leaf = self.sign("leaf", "issuer", NAMES, "");
        leaf.certificate_pem += &issuer.certificate_pem;
        leaf
    }

    fn expired_issuer(&self) -> IssuedCertificate {
        // Before OpenSSL 3.4 only `ca` takes dates.
        self.sign("issuer", "ca", CA, "");
        let config = "[it]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\npolicy=any\n[any]\nCN=supplied\n";
        fs::write(self.path("ca.cnf"), config).unwrap();
        fs::write(self.path("index"), "").unwrap();
        self.openssl(
            "ca -batch -notext -config ca.cnf -name it -md sha256 -cert ca.crt -keyfile ca.key -in request \
             -extfile extensions -startdate 20200101000000Z -enddate 20210101000000Z -out issuer.crt",
        );
        self.read("issuer")
    }

    fn expired_chain(&self) -> IssuedCertificate {
        let issuer = self.expired_issuer();
        let mut leaf = self.sign("leaf", "issuer", NAMES, "");
        leaf.certificate_pem += &issuer.certificate_pem;
        leaf
    }

    /// A self-signed X.509 v1 certificate. OpenSSL 3.2 and later need an option for it that earlier versions lack.
    fn version_1(&self, key: &str) -> IssuedCertificate {
        let request = format!("req -newkey {key} -nodes -subj /CN=partner -keyout v1.key");
        if self
            .try_openssl(&format!("{request} -x509v1 -config /dev/null -out v1.crt"))
            .is_err()
        {
            self.openssl(&format!("{request} -out request"));
            self.openssl("x509 -req -in request -signkey v1.key -out v1.crt");
        }
        self.read("v1")
    }

    fn reversed(&self) -> IssuedCertificate {
        IssuedCertificate {
            key_pem: self.chain("", "").key_pem,
            certificate_pem: self.read("issuer").certificate_pem
                + &self.read("leaf").certificate_pem,
            ..self.read("leaf")
        }
    }

    fn without_issuer(&self) -> IssuedCertificate {
        self.chain("", "");
        self.read("leaf")
    }

    fn only_common_name(&self) -> IssuedCertificate {
        self.sign("leaf", "ca", "basicConstraints=CA:FALSE", "")
    }

    fn as_peer(&self, issued: &IssuedCertificate) -> Settings {
        Settings {
            own_name: Some("ordo-node-1".to_owned()),
            ..self.presenting("own", issued)
        }
    }
}

#[test]
fn a_node_neither_starts_nor_continues_with_files_that_other_nodes_would_refuse() {
    let site = Site::foreign();
    let good = site.chain("", "");
    let denied = site.leaf("", "");
    let settings = Settings {
        denied_serials: vec![denied.certificate.serial.clone()],
        ..site.as_peer(&good)
    };
    let server = acceptor(settings.clone());
    let client = connector(settings.clone());
    for (issued, reason) in [
        (
            site.leaf("extendedKeyUsage=serverAuth", ""),
            "usage clientAuth",
        ),
        (
            site.leaf("extendedKeyUsage=clientAuth", ""),
            "usage serverAuth",
        ),
        (
            site.chain("extendedKeyUsage=serverAuth", ""),
            "\"CN=issuer\", which lacks the extended key usage clientAuth",
        ),
        (site.expired_chain(), "\", which expired at"),
        (
            site.chain("", "-sha1"),
            "\"CN=issuer\", which is signed with SHA-1",
        ),
        (
            site.chain("nameConstraints=permitted;DNS:other.example", ""),
            "NameConstraintViolation",
        ),
        (
            site.leaf("1.2.3.4=critical,ASN1:NULL", ""),
            "would be refused by other nodes",
        ),
        (site.leaf(CA, ""), "marked as a CA"),
        (site.leaf("", "-sha1"), "signed with SHA-1"),
        (site.leaf("", "-sha224"), "unsupported signature algorithm"),
        (site.only_common_name(), "only a common name"),
        (site.reversed(), "reversed order"),
        (site.without_issuer(), "add its issuer \"CN=issuer\""),
        (Site::foreign().leaf("", ""), "does not lead to a CA"),
        (
            IssuedCertificate::self_signed(&subject(), valid_for(DAY)).unwrap(),
            "is self-signed",
        ),
        (denied, "denied by its serial number"),
    ] {
        site.presenting("own", &issued);
        let error = Connector::new(settings.clone(), Protocol::Grpc).unwrap_err();
        assert!(
            error.text.contains("own.crt") && error.text.contains(reason),
            "{reason}: {error}"
        );
        for end in [&server as &dyn Reload, &client] {
            assert!(!end.reload());
            assert_eq!(end.status().error.as_ref(), Some(&error));
            assert_eq!(
                end.status().certificate.unwrap().serial,
                good.certificate.serial
            );
        }
    }
    site.presenting(
        "own",
        &site.leaf("extendedKeyUsage=serverAuth,clientAuth", ""),
    );
    assert!(server.reload() && client.reload());
    fs::write(site.path("ca.crt"), Site::new().ca.certificate_pem).unwrap();
    assert!(!server.reload() && !client.reload());
}

#[test]
fn a_node_without_peers_starts_with_such_files_but_takes_none_as_a_renewal() {
    let site = Site::foreign();
    for (issued, reason) in [
        (site.leaf("extendedKeyUsage=serverAuth", ""), "clientAuth"),
        (Site::foreign().leaf("", ""), "does not lead to a CA"),
    ] {
        let settings = Settings {
            is_alone: true,
            ..site.as_peer(&issued)
        };
        let server = acceptor(settings);
        assert!(server.status().warnings.concat().contains(reason));
        site.presenting("own", &site.leaf("", ""));
        assert!(server.reload() && server.status().warnings.is_empty());
        site.presenting("own", &issued);
        assert!(!server.reload());
        assert!(server.status().error.unwrap().text.contains(reason));
    }
}

#[test]
fn the_client_port_refuses_what_ordo_would_and_other_ports_warn() {
    let site = Site::foreign();
    let load = |issued: &IssuedCertificate, protocol| {
        let loaded = Acceptor::new(site.presenting("own", issued), protocol);
        loaded
            .map(|it| it.status().warnings.concat())
            .map_err(|error| error.text)
    };
    for (issued, reason, refused_by) in [
        (
            site.leaf("extendedKeyUsage=clientAuth", ""),
            "serverAuth",
            1,
        ),
        (site.expired_chain(), "expired at", 1),
        (site.reversed(), "reversed order", 3),
        (site.leaf("", "-sha1"), "SHA-1", 1),
        (site.only_common_name(), "only a common name", 1),
        (
            site.leaf("keyUsage=keyEncipherment", ""),
            "digitalSignature",
            0,
        ),
    ] {
        for (i, protocol) in [Protocol::Grpc, Protocol::Http, Protocol::Mllp]
            .into_iter()
            .enumerate()
        {
            let loaded = load(&issued, protocol);
            let (Ok(text) | Err(text)) = &loaded;
            assert!(
                text.contains(reason) && loaded.is_err() == (i < refused_by),
                "{protocol:?}: {loaded:?}"
            );
        }
    }
    let for_servers = site.leaf("extendedKeyUsage=serverAuth", "");
    assert_eq!(load(&for_servers, Protocol::Grpc), Ok(String::new()));
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_flawed_certificate_works_until_it_is_refused_and_then_names_the_flaw() {
    let site = Site::foreign();
    let settings = site.presenting("server", &site.leaf("", ""));
    let client = connector(site.presenting("own", &site.leaf("extendedKeyUsage=serverAuth", "")));
    let lenient = acceptor(Settings {
        client_certificate: Mode::Off,
        ..settings.clone()
    });
    assert!(handshake(&lenient, &client, HOST).await.1.is_ok());
    let error = failure(handshake(&acceptor(settings), &client, HOST).await.1);
    assert!(error.text.contains("clientAuth"), "{error}");
}

#[test]
fn a_renewal_that_may_fail_where_the_previous_certificate_works_needs_a_restart() {
    let site = Site::foreign();
    let named = |name| site.sign("leaf", "ca", &format!("subjectAltName=DNS:{name}"), "");
    let ca = Some(site.path("ca.crt"));
    let host = Some(HOST.to_owned());
    for (issued, ca, own_host, reason) in [
        (
            site.without_issuer(),
            None,
            None,
            Some("lacks the intermediate CA \"CN=issuer\""),
        ),
        (
            Site::new().issue(valid_for(DAY)),
            ca.clone(),
            None,
            Some("does not lead to a CA"),
        ),
        (
            IssuedCertificate::self_signed(&subject(), valid_for(DAY)).unwrap(),
            None,
            None,
            Some("is self-signed"),
        ),
        (site.leaf("", "-sha1"), None, None, Some("SHA-1")),
        (named("other.example"), None, None, Some("not for any of")),
        (
            named("ordo-node-1"),
            None,
            host.clone(),
            Some("not for \"lab.example\""),
        ),
        (named(HOST), ca, host, None),
        (Site::new().issue(valid_for(DAY)), None, None, None),
    ] {
        let settings = Settings {
            ca,
            own_host,
            client_certificate: Mode::Off,
            ..site.presenting("own", &site.chain("", ""))
        };
        let server = Acceptor::new(settings.clone(), Protocol::Mllp).unwrap();
        site.presenting("own", &issued);
        assert_eq!(
            server.reload(),
            reason.is_none(),
            "{reason:?}: {:?}",
            server.status()
        );
        let text = server.status().error.map(|it| it.text).unwrap_or_default();
        assert!(
            text.contains(reason.unwrap_or_default()),
            "{reason:?}: {text}"
        );
        Acceptor::new(settings, Protocol::Mllp).unwrap();
    }
}

#[test]
fn a_certificate_expires_with_the_intermediate_ca_that_it_needs() {
    let site = Site::foreign();
    let expired = site.expired_issuer();
    let mut chain = site.chain("", "-days 2");
    chain.certificate_pem += &(expired.certificate_pem + &site.ca.certificate_pem);
    let status = acceptor(site.as_peer(&chain)).status();
    assert_eq!(
        status.certificate.unwrap().not_after_ms,
        site.read("issuer").certificate.not_after_ms
    );
    assert_eq!(status.warnings, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_pin_works_for_x509_v1_and_only_for_the_holder_of_its_key() {
    let site = Site::new();
    for issued in ["rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-384"].map(|key| site.version_1(key))
    {
        let with_ca = site.settings("own");
        assert_judged(
            &site,
            &with_ca,
            &issued,
            Some((HandshakeFailureCause::BadCertificate, "X.509 v1")),
        )
        .await;
        let pinned = Settings {
            ca: None,
            fingerprints: vec![issued.certificate.fingerprint.clone()],
            ..with_ca
        };
        assert_judged(&site, &pinned, &issued, None).await;

        let own = Settings {
            fingerprints: pinned.fingerprints.clone(),
            ..site.presenting("v1", &issued)
        };
        let server = Acceptor::new(own.clone(), Protocol::Mllp).unwrap();
        let client = Connector::new(own, Protocol::Mllp).unwrap();
        let (accepted, connected) = handshake(&server, &client, HOST).await;
        assert!(accepted.is_ok() && connected.is_ok());
    }
    let copied = site.version_1(P256);
    let settings = Settings {
        fingerprints: vec![copied.certificate.fingerprint.clone()],
        ..site.settings("own")
    };
    let key_pem = site.version_1(P256).key_pem;
    let cause = Some((
        HandshakeFailureCause::BadCertificate,
        "does not match the key",
    ));
    assert_judged(
        &site,
        &settings,
        &IssuedCertificate { key_pem, ..copied },
        cause,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_and_a_file_name_the_flaw_of_a_certificate() {
    let site = Site::foreign();
    let settings = site.presenting("own", &site.leaf("", ""));
    let warnings = |issued: &IssuedCertificate| {
        fs::write(site.path("shown.crt"), &issued.certificate_pem).unwrap();
        let found = Certificate::inspect(&site.path("shown.crt")).unwrap();
        found
            .into_iter()
            .flat_map(|(_, warnings)| warnings)
            .collect::<String>()
    };
    assert_eq!(warnings(&site.chain("", "")), "");
    for (issued, text) in [
        (site.leaf("", "-sha1"), "signed with SHA-1"),
        (site.chain("", "-sha1"), "signed with SHA-1"),
        (site.reversed(), "reversed order"),
    ] {
        assert_judged(
            &site,
            &settings,
            &issued,
            Some((HandshakeFailureCause::BadCertificate, text)),
        )
        .await;
        assert!(warnings(&issued).contains(text), "{text}");
    }
    let expired = Some((HandshakeFailureCause::Expired, "\", which expired"));
    assert_judged(&site, &settings, &site.expired_chain(), expired).await;

    let unnamed = site.only_common_name();
    let server = Acceptor::new(site.presenting("server", &unnamed), Protocol::Mllp).unwrap();
    let client = Connector::new(settings, Protocol::Mllp).unwrap();
    let error = failure(handshake(&server, &client, "leaf").await.1);
    assert_eq!(error.cause, HandshakeFailureCause::WrongName);
    for text in [error.text, warnings(&unnamed)] {
        assert!(text.contains("only a common name"), "{text}");
    }
}
