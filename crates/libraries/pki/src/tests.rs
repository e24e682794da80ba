use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa};

use crate::seal::ClusterKey;
use crate::*;

fn keyring(lifetime: u64, now: DateTime<Utc>) -> Keyring {
    Keyring::generate(Settings { lifetime: Duration::from_secs(lifetime), names: Vec::new() }, now).unwrap()
}

fn node(keyring: &Keyring, now: DateTime<Utc>) -> (Info, String) {
    let request = Request::generate().unwrap();
    (Info::from_pem(&keyring.issue_node(&request.csr, "n1", "uid-1", now).unwrap()).unwrap(), request.key)
}

#[test]
fn only_the_public_key_of_a_request_is_used() {
    let (now, key) = (Utc::now(), new_key().unwrap());
    let mut greedy = CertificateParams::new(vec!["kubernetes".to_owned()]).unwrap();
    greedy.distinguished_name.push(DnType::OrganizationName, "system:masters");
    greedy.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (csr, keyring) = (greedy.serialize_request(&key).unwrap().pem().unwrap(), keyring(60, now));
    let info = Info::from_pem(&keyring.issue_node(&csr, "n1", "uid-1", now).unwrap()).unwrap();
    assert_eq!((info.common_name.as_str(), info.uid.as_deref()), ("system:node:n1", Some("uid-1")));
    assert_eq!(
        (&info.groups[..], info.names.len(), info.parsed().is_ca()),
        (&["system:nodes".to_owned()][..], 0, false)
    );
    assert!(is_key_of(&key.serialize_pem(), &info) && info.pin == csr_key_hash(&csr).unwrap());
    assert!(matches!(keyring.issue_node("junk", "n1", "uid-1", now), Err(Error::Csr(_))));
}

#[test]
fn renewal_is_at_two_thirds_of_the_lifetime_and_before_the_warning() {
    let now = Utc::now();
    for lifetime in [20, 60, 5999, 6001, 90 * 86_400] {
        let keyring = keyring(lifetime, now);
        for _ in 0..30 {
            let (info, _) = node(&keyring, now);
            let (age, lifetime) = ((info.renew_at() - now.timestamp()) as f64, lifetime as f64);
            assert!((0.616 * lifetime..=0.717 * lifetime + 1.0).contains(&age), "{age} of {lifetime}");
            assert_eq!((info.validity().lifetime() as f64, info.validity().issued_at()), (lifetime, now.timestamp()));
            assert!(!info.is_expiring(now + TimeDelta::seconds(age as i64 - 1)));
            assert!(!info.is_due(keyring.settings().lifetime, now) && info.is_due(Duration::from_secs(10), now));
        }
    }
}

#[test]
fn a_proof_needs_the_certificates_key_and_covers_the_request() {
    let now = Utc::now();
    let ((info, key), request) = (node(&keyring(60, now), now), Request::generate().unwrap());
    let proof = prove(&key, &request.csr).unwrap();
    assert!(verify_proof(&info, &request.csr, &proof));
    assert!(!verify_proof(&info, &Request::generate().unwrap().csr, &proof));
    assert!(!verify_proof(&info, &request.csr, &prove(&request.key, &request.csr).unwrap()));
}

#[test]
fn a_sealed_keyring_needs_its_key() {
    let (keyring, key) = (keyring(60, Utc::now()), ClusterKey::generate());
    let sealed = keyring.seal(&key).unwrap();
    assert_eq!(Keyring::open(sealed.as_bytes(), &key).unwrap(), keyring);
    assert_eq!(Keyring::sealed_by(sealed.as_bytes()).unwrap(), key.fingerprint());
    assert!(matches!(Keyring::open(sealed.as_bytes(), &ClusterKey::generate()), Err(Error::WrongKey { .. })));
    assert!(matches!(Keyring::open(&sealed.as_bytes()[1..], &key), Err(Error::Corrupt)));
    let newer = sealed.replace(r#""format":1"#, r#""format":2"#);
    assert!(matches!(Keyring::open(newer.as_bytes(), &key), Err(Error::Format(2))));
}

#[test]
fn the_old_ca_outlasts_certificates_of_an_earlier_lifetime() {
    let now = Utc::now();
    let mut keyring = keyring(1000, now);
    let (old, _) = node(&keyring, now);
    keyring.configure(&Settings { lifetime: Duration::from_secs(60), names: Vec::new() }, now).unwrap();
    keyring.rotate(now).unwrap();
    let state =
        |keyring: &Keyring| (Info::all_from_pem(&keyring.api.bundle()).len(), keyring.api.issuer_of(&old).unwrap());
    assert_eq!(state(&keyring), (2, Issuer::Current));
    keyring.advance(now).unwrap();
    assert_eq!(keyring.rotation().unwrap().phase, Phase::Signing { until: old.not_after.timestamp() });
    assert_eq!(state(&keyring), (2, Issuer::Outgoing));
    keyring.advance(now).unwrap();
    assert_eq!((state(&keyring), keyring.rotation()), ((1, Issuer::Retired), None));
    let chain = Info::all_from_pem(&keyring.api.serving().1);
    assert_eq!((chain[0].pin, &chain[0].issuer, &chain[1].common_name), (keyring.pin(), &old.issuer, &old.issuer));
}
