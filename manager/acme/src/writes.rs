//! Commits changes of single objects for the certificate loop and its jobs.

use std::sync::Arc;
use swarm_pki::ServerCertificate;
use swarm_state::{Batch, Certificate, Change, Cluster, KeyedChain, Object, PrivateKey, State};
use swarm_store::{ProposeError, Store, Update};
use swarm_types::{Actor, Timestamp};

/// Commits nothing if the object is gone or stays equal.
pub(crate) async fn commit_certificate(
    store: &Store,
    name: &str,
    edit: impl Fn(&mut Certificate),
) -> Result<(), ProposeError> {
    commit(store, move |state| {
        edited(state.certificate_named(name)?, &edit).map(Object::Certificate)
    })
    .await
}

pub(crate) async fn commit_cluster(
    store: &Store,
    edit: impl Fn(&mut Cluster),
) -> Result<(), ProposeError> {
    commit(store, move |state| edited(state.cluster()?, &edit).map(Object::Cluster)).await
}

fn edited<T: Clone + PartialEq>(stored: &Arc<T>, edit: impl Fn(&mut T)) -> Option<Arc<T>> {
    let mut object = T::clone(stored);
    edit(&mut object);
    if object == **stored { None } else { Some(Arc::new(object)) }
}

async fn commit(
    store: &Store,
    plan: impl Fn(&State) -> Option<Object>,
) -> Result<(), ProposeError> {
    let update = store.update(|state| {
        let Some(object) = plan(state) else { return Ok(Update::Done(())) };

        let changes = vec![Change::update(object)];
        Ok(Update::Commit(Batch { by: Actor::Planner, guards: vec![], changes }, ()))
    });
    update.await
}

pub fn to_stored(certificate: ServerCertificate, issued_at: Timestamp) -> KeyedChain {
    let expires_at = Timestamp::from_system(certificate.not_after);
    KeyedChain {
        chain: certificate.chain,
        key: PrivateKey(certificate.key.to_string()),
        issued_at,
        expires_at,
    }
}
