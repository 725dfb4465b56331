//! Rotates the cluster's root certificate.
//!
//! 1. The current root cross-signs the new root. If an external CA holds the current key, that CA
//!    does it.
//! 2. The new key signs all further certificates. Their chains include the cross-signed
//!    certificate, so they are valid under both roots. Agents receive the new issuer through their
//!    sessions and renew.
//! 3. When every node has reported a certificate from the new key, the leader replaces the root and
//!    both join tokens.
//!
//! All progress is in the replicated state, so a new leader continues the rotation. An offline node
//! blocks step 3 until it returns or is removed, because it would be locked out otherwise. A node
//! that goes offline after renewing still trusts only the old root when it returns. Chains
//! therefore include the cross-signed certificate until that node's certificate has expired.

use swarm_pki::{JoinToken, RootBundle, RootsError};
use swarm_state::{Cluster, FormerRoot, State};
use swarm_types::{JoinTokens, Timestamp, TlsInfo, Version};

/// A node that misses more rotations than this must join again.
const FORMER_ROOTS_MAX: usize = 3;

/// Returns the cluster with the new root, or `None` until every node has a certificate from the new
/// key.
pub(crate) fn plan_completion(
    state: &State,
    now: Timestamp,
) -> Result<Option<Cluster>, RootsError> {
    let Some(cluster) = state.cluster() else { return Ok(None) };
    let Some(rotation) = &cluster.root_rotation else { return Ok(None) };

    let issuer = &cluster.api.tls_info.cert_issuer_public_key;
    let all_have_renewed =
        state.nodes().all(|node| node.api.description.tls_info.cert_issuer_public_key == *issuer);
    if !all_have_renewed {
        return Ok(None);
    }

    let roots = RootBundle::from_pem(&rotation.root)?;
    let mut done = (**cluster).clone();
    // A CA without a root certificate signs for the old root. Record that, so that it receives no
    // requests for the new one.
    for ca in
        done.api.spec.ca_config.external_cas.iter_mut().filter(|ca| ca.ca_cert.trim().is_empty())
    {
        ca.ca_cert.clone_from(&cluster.api.tls_info.trust_root);
    }

    install_root(&mut done, &roots, rotation.key.clone());
    done.api.updated_at = now;
    done.spec_version = Version::default();

    done.former_roots.retain(|former| now < former.until);
    // The certificate of a node that goes offline now expires by this time.
    let until = cluster.certificates_until.max(now.after(super::validity(state)));
    done.former_roots.push(FormerRoot { cross_signed: rotation.cross_signed.clone(), until });
    let surplus = done.former_roots.len().saturating_sub(FORMER_ROOTS_MAX);
    done.former_roots.drain(..surplus);

    Ok(Some(done))
}

/// Ends a rotation, and replaces the join tokens, which name the root.
pub(crate) fn install_root(cluster: &mut Cluster, roots: &RootBundle, key: String) {
    let info = roots.tls_info();

    cluster.api.tls_info = TlsInfo {
        trust_root: info.trust_root,
        cert_issuer_subject: info.cert_issuer_subject,
        cert_issuer_public_key: info.cert_issuer_public_key,
    };
    replace_join_tokens(cluster, roots);
    cluster.api.root_rotation_in_progress = false;
    cluster.root_rotation = None;
    cluster.ca_key = key;
}

pub(crate) fn replace_join_tokens(cluster: &mut Cluster, roots: &RootBundle) {
    let token = || JoinToken::new(roots.digest(), rand::random()).to_string();
    cluster.api.join_tokens = Some(JoinTokens { worker: token(), manager: token() });
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::ca::{first_node, sign};
    use std::{
        sync::Arc,
        time::{Duration, SystemTime},
    };
    use swarm_admission::ca::{
        external::ExternalCaClient,
        new_root::{NewRoot, RotationError, begin, prepare, requested_root},
    };
    use swarm_pki::RootCa;
    use swarm_state::{Batch, Change, Object};
    use swarm_types::{Actor, Availability, CaConfig, ClusterId, NodeId, Swarm};

    const NOW: Timestamp = Timestamp::from_nanos(7);

    pub(crate) fn cluster(root: &RootCa) -> Cluster {
        let info = root.roots().tls_info();
        let tls_info = TlsInfo {
            trust_root: info.trust_root,
            cert_issuer_subject: info.cert_issuer_subject,
            cert_issuer_public_key: info.cert_issuer_public_key,
        };
        let api = Swarm {
            tls_info,
            join_tokens: Some(JoinTokens::default()),
            ..swarm_fixtures::swarm(ClusterId::from_random([1; 16]), NOW)
        };
        Cluster::new(api, root.key_pem().to_string())
    }

    pub(crate) fn root() -> RootCa {
        RootCa::create(SystemTime::now()).expect("a root")
    }

    fn next(ca: &RootCa) -> NewRoot {
        RootCa::from_pem(ca.cert_pem(), ca.key_pem()).expect("reads").into()
    }

    /// A state of this cluster and one node per issuer.
    pub(crate) fn state(cluster: &Cluster, issuers: &[&str]) -> State {
        let mut changes = vec![Change::create(Object::Cluster(Arc::new(cluster.clone())))];
        for (n, issuer) in issuers.iter().enumerate() {
            let id = NodeId::from_random([u8::try_from(n).expect("few"); 16]);
            let mut node = first_node(id, n as u64, "10.0.0.1:2377", Availability::Active, NOW);
            node.api.description.tls_info.cert_issuer_public_key = (*issuer).to_owned();
            changes.push(Change::create(Object::Node(Arc::new(node))));
        }
        let mut state = State::default();
        state.apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes }]);
        state
    }

    #[test]
    fn the_root_changes_when_the_last_node_has_a_certificate_of_it() {
        let old = root();
        let new = root();
        let now = SystemTime::now();
        let mut cluster = cluster(&old);
        cluster.api.spec.ca_config.external_cas = vec![swarm_types::ExternalCa::default()];
        begin(&mut cluster, &next(&new), None, now).expect("begins");
        assert!(cluster.api.root_rotation_in_progress);
        assert_eq!(cluster.api.tls_info.trust_root, old.cert_pem());
        let issuer = |ca: &RootCa| ca.roots().tls_info().cert_issuer_public_key;
        let before = issuer(&old);
        let after = issuer(&new);
        assert_eq!(
            plan_completion(&state(&cluster, &[&after, &before]), NOW).expect("reads"),
            None
        );
        let done = plan_completion(&state(&cluster, &[&after, &after]), NOW)
            .expect("reads")
            .expect("is finished");
        assert_eq!(
            (done.api.tls_info.trust_root.as_str(), done.ca_key.as_str()),
            (new.cert_pem(), new.key_pem().as_str())
        );
        assert!(!done.api.root_rotation_in_progress && done.root_rotation.is_none());
        assert_eq!(
            done.api.spec.ca_config.external_cas[0].ca_cert,
            old.cert_pem(),
            "the CA still belongs to the old root"
        );
        assert!(
            done.api
                .join_tokens
                .expect("has some")
                .worker
                .contains(&new.roots().digest().to_string())
        );
    }

    #[test]
    fn certificates_are_valid_under_both_roots_during_a_rotation() {
        let old = root();
        let new = root();
        let now = SystemTime::now();
        let mut cluster = cluster(&old);
        begin(&mut cluster, &next(&new), None, now).expect("begins");
        let key = swarm_pki::NodeKey::generate().expect("a key");
        let id = NodeId::from_random([3; 16]);
        let chain = sign(
            &state(&cluster, &[]),
            &key.csr_pem().expect("a request"),
            id,
            swarm_types::Role::Worker,
            now,
        )
        .expect("signs");
        let credentials = swarm_pki::Credentials::new(&chain, key).expect("a pair");
        old.roots().check_chain(credentials.chain(), now).expect("valid under the old root");
        new.roots().check_chain(credentials.chain(), now).expect("valid under the new root");
    }

    #[test]
    fn a_node_that_missed_the_end_of_a_rotation_still_trusts_the_managers() {
        let first = root();
        let second = root();
        let third = root();
        let now = SystemTime::now();
        let mut cluster = cluster(&first);
        for next_root in [&second, &third] {
            begin(&mut cluster, &next(next_root), None, now).expect("begins");
            let issuer = next_root.roots().tls_info().cert_issuer_public_key;
            cluster = plan_completion(&state(&cluster, &[&issuer]), Timestamp::from_system(now))
                .expect("reads")
                .expect("is finished");
        }
        let chain = |now| {
            let key = swarm_pki::NodeKey::generate().expect("a key");
            let csr = key.csr_pem().expect("a request");
            let id = NodeId::from_random([3; 16]);
            let chain = sign(&state(&cluster, &[]), &csr, id, swarm_types::Role::Manager, now)
                .expect("signs");
            swarm_pki::Credentials::new(&chain, key).expect("a pair").chain().to_vec()
        };
        for root in [&first, &second, &third] {
            root.roots().check_chain(&chain(now), now).expect("valid under this root");
        }
        assert_eq!(
            chain(now + Duration::from_secs(200 * 86_400)).len(),
            1,
            "the certificates of such nodes have expired"
        );
    }

    #[test]
    fn requesting_the_current_root_cancels_a_rotation() {
        let old = root();
        let new = root();
        let now = SystemTime::now();
        let mut changed = cluster(&old);
        begin(&mut changed, &next(&new), None, now).expect("begins");
        let first = changed.root_rotation.clone();
        begin(&mut changed, &next(&new), None, now).expect("continues");
        assert!(changed.root_rotation == first);
        begin(&mut changed, &next(&old), None, now).expect("ends");
        assert!(changed == cluster(&old));
        let same_key = RootCa::from_pem(old.cert_pem(), old.key_pem()).expect("reads");
        assert!(begin(&mut changed, &same_key.into(), None, now).is_ok());
    }

    #[test]
    fn an_external_root_must_cross_sign_its_successor() {
        let external = root();
        let new = root();
        let now = SystemTime::now();
        let mut changed = cluster(&external);
        let bare = |ca: &RootCa| NewRoot { roots: ca.roots().clone(), signer: None };
        begin(&mut changed, &bare(&external), None, now).expect("moves the key to an external CA");
        assert_eq!(changed.ca_key, "");
        assert!(matches!(
            begin(&mut changed, &bare(&new), None, now),
            Err(RotationError::BothExternal)
        ));
        let external_cross_cert = external.cross_sign(new.roots(), now).expect("signs");
        begin(&mut changed, &next(&new), Some(external_cross_cert.clone()), now).expect("begins");
        assert_eq!(
            changed.root_rotation.expect("a rotation is running").cross_signed,
            external_cross_cert
        );
    }

    #[tokio::test]
    async fn only_a_root_without_a_key_needs_a_reachable_ca() {
        let root = root();
        let client = ExternalCaClient::default();
        let spec = CaConfig {
            external_cas: vec![swarm_types::ExternalCa::default()],
            ..CaConfig::default()
        };
        prepare(&client, &cluster(&root), &spec, None).await.expect("the cluster has the key");
        let keyless = Cluster { ca_key: String::new(), ..cluster(&root) };
        assert!(matches!(
            prepare(&client, &keyless, &spec, None).await,
            Err(RotationError::NoAuthority("current"))
        ));
        prepare(&client, &keyless, &spec, Some(&next(&root)))
            .await
            .expect("the request has the key");
    }

    #[test]
    fn the_requested_root_is_read_from_the_spec() {
        let now = SystemTime::now();
        let current = CaConfig { force_rotate: 2, ..CaConfig::default() };
        let spec = |cert: &str, key: &str, force_rotate| CaConfig {
            signing_ca_cert: cert.to_owned(),
            signing_ca_key: key.to_owned(),
            force_rotate,
            ..CaConfig::default()
        };
        assert!(matches!(requested_root(&current, &spec("", "", 2), now), Ok(None)));
        assert!(matches!(requested_root(&current, &spec("", "", 3), now), Ok(Some(_))));
        let signer = root();
        assert!(matches!(
            requested_root(&current, &spec(signer.cert_pem(), signer.key_pem(), 2), now),
            Ok(Some(_))
        ));
        assert!(matches!(
            requested_root(&current, &spec("", signer.key_pem(), 2), now),
            Err(RotationError::KeyWithoutCertificate)
        ));
        let external = requested_root(&current, &spec(signer.cert_pem(), "", 2), now);
        assert!(matches!(external, Ok(Some(root)) if root.signer.is_none()));
        let other = root();
        assert!(matches!(
            requested_root(&current, &spec(signer.cert_pem(), other.key_pem(), 2), now),
            Err(RotationError::InvalidRoot(_))
        ));
        assert!(matches!(
            requested_root(&current, &spec("x", "y", 2), now),
            Err(RotationError::InvalidRoot(_))
        ));
    }
}
