//! Stores users, browser sessions, the policies of stacks, the logins to registries and the audit
//! log, and indexes the objects by stack.

use crate::audit_log::AuditLog;
use crate::{
    Key, Object, SpentToken, SsoProvider,
    collections::{
        name::NameKey,
        named_table::{Named, NamedTable},
    },
};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeMap, sync::Arc};
use swarm_types::{
    BrowserSessionId, CredentialId, Labels, RegistryAuth, RegistryLoginId, SpentTokenId,
    SsoProviderId, StackPolicyId, Timestamp, UserId, Version,
    access::{self as api, SsoIdentity, StackPolicy, stack_of},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub api: api::User,
    /// The SHA-256 of each token or certificate in `api.credentials`, in hexadecimal.
    pub digests: BTreeMap<CredentialId, String>,
}

impl Named for User {
    type Id = UserId;

    fn id(&self) -> UserId {
        self.api.id
    }

    fn name(&self) -> Option<&str> {
        Some(&self.api.name)
    }
}

impl Named for StackPolicy {
    type Id = StackPolicyId;

    fn id(&self) -> StackPolicyId {
        self.id
    }

    fn name(&self) -> Option<&str> {
        Some(&self.name)
    }
}

/// A login link, or the session that it has become.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrowserSession {
    pub id: BrowserSessionId,
    pub version: Version,
    /// The session ends when this credential is revoked. `None` is the admin of a local socket.
    pub user: Option<(UserId, CredentialId)>,
    pub issuer: SessionIssuer,
    pub stage: SessionStage,
    /// The SHA-256 of the code of a link, or of the key and the cookie of a session, in
    /// hexadecimal.
    pub digest: String,
    pub expires_at: Timestamp,
}

/// The client that has requested a login link. The session ends with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionIssuer {
    Local,
    User(UserId, CredentialId),
    Session(BrowserSessionId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionStage {
    Link,
    LoggedIn,
}

/// The credentials with which the cluster or one stack pulls from one registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryLogin {
    pub id: RegistryLoginId,
    pub version: Version,
    pub updated_at: Timestamp,
    /// As an image names it.
    pub registry: String,
    /// `None` for the whole cluster.
    pub stack: Option<String>,
    /// The credentials, or the placeholder of a credential helper. The API never returns them.
    pub auth: Arc<RegistryAuth>,
}

impl RegistryLogin {
    #[must_use]
    pub fn new(registry: &str, stack: Option<&str>, auth: RegistryAuth, now: Timestamp) -> Self {
        Self {
            id: Self::id_of(registry, stack),
            version: Version::default(),
            updated_at: now,
            registry: registry.to_owned(),
            stack: stack.map(str::to_owned),
            auth: Arc::new(auth),
        }
    }

    /// Two writers of one login therefore conflict.
    fn id_of(registry: &str, stack: Option<&str>) -> RegistryLoginId {
        let digest = Sha256::digest(format!("{registry}/{}", stack.unwrap_or_default()));
        RegistryLoginId::from_random(*digest.first_chunk().expect("a digest has 32 bytes"))
    }
}

/// The tables of access control: see [`State::access`](crate::State::access).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessTables {
    pub(crate) users: NamedTable<User>,
    pub(crate) sessions: OrdMap<BrowserSessionId, Arc<BrowserSession>>,
    pub(crate) policies: NamedTable<StackPolicy>,
    pub(crate) registry_logins: OrdMap<RegistryLoginId, Arc<RegistryLogin>>,
    pub(crate) sso_providers: OrdMap<SsoProviderId, Arc<SsoProvider>>,
    pub(crate) spent_tokens: OrdMap<SpentTokenId, Arc<SpentToken>>,
    pub(crate) audit_log: AuditLog,
    /// The objects that have a stack. Stacks whose names differ only in case share a key.
    pub(crate) stack_objects: OrdSet<(NameKey, Key)>,
}

impl AccessTables {
    #[must_use]
    pub fn user(&self, id: UserId) -> Option<&Arc<User>> {
        self.users.get(&id)
    }

    /// Ignores case.
    #[must_use]
    pub fn user_named(&self, name: &str) -> Option<&Arc<User>> {
        self.users.named(name)
    }

    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values()
    }

    #[must_use]
    pub fn session(&self, id: BrowserSessionId) -> Option<&Arc<BrowserSession>> {
        self.sessions.get(&id)
    }

    /// Includes the sessions that have ended since the last login.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<BrowserSession>> {
        self.sessions.values()
    }

    /// The case must match, as it must in the label of an object.
    #[must_use]
    pub fn policy(&self, stack: &str) -> Option<&Arc<StackPolicy>> {
        // Saves the digest of the name.
        if self.policies.len() == 0 {
            return None;
        }

        self.policies.named(stack).filter(|policy| policy.name == stack)
    }

    /// Returns the policy for an object with these labels, if its stack is restricted.
    #[must_use]
    pub fn restriction(&self, labels: &Labels) -> Option<&Arc<StackPolicy>> {
        self.policy(stack_of(labels)?).filter(|policy| policy.restricted)
    }

    pub fn policies(&self) -> impl Iterator<Item = &Arc<StackPolicy>> {
        self.policies.values()
    }

    /// Does not fall back on the login of the cluster.
    #[must_use]
    pub fn registry_login(
        &self,
        registry: &str,
        stack: Option<&str>,
    ) -> Option<&Arc<RegistryLogin>> {
        // Saves the digest for the id.
        if self.registry_logins.is_empty() {
            return None;
        }

        self.registry_logins.get(&RegistryLogin::id_of(registry, stack))
    }

    pub fn registry_logins(&self) -> impl Iterator<Item = &Arc<RegistryLogin>> {
        self.registry_logins.values()
    }

    #[must_use]
    pub fn sso_provider(&self, id: SsoProviderId) -> Option<&Arc<SsoProvider>> {
        self.sso_providers.get(&id)
    }

    #[must_use]
    pub fn sso_provider_named(&self, name: &str) -> Option<&Arc<SsoProvider>> {
        self.sso_providers().find(|provider| provider.name == name)
    }

    pub fn sso_providers(&self) -> impl Iterator<Item = &Arc<SsoProvider>> {
        self.sso_providers.values()
    }

    /// Returns the users that the logins at this provider have created.
    pub fn sso_users(
        &self,
        provider: SsoProviderId,
    ) -> impl Iterator<Item = (&Arc<User>, &SsoIdentity)> {
        self.users()
            .filter_map(|user| Some((user, user.api.sso.as_ref()?)))
            .filter(move |(_, identity)| identity.provider == provider)
    }

    /// Returns the rights of all users, and those that the rules of providers offer.
    pub fn assigned_rights(&self) -> impl Iterator<Item = &api::Rights> {
        let rules = self.sso_providers().flat_map(|provider| &provider.rules);
        self.users().map(|user| &user.api.rights).chain(rules.map(|rule| &rule.spec.rights))
    }

    #[must_use]
    pub fn spent_token(&self, id: SpentTokenId) -> Option<&Arc<SpentToken>> {
        self.spent_tokens.get(&id)
    }

    pub fn spent_tokens(&self) -> impl Iterator<Item = &Arc<SpentToken>> {
        self.spent_tokens.values()
    }

    #[must_use]
    pub fn audit_log(&self) -> &AuditLog {
        &self.audit_log
    }

    pub(crate) fn stack_keys(&self, stack: &str) -> impl Iterator<Item = Key> {
        let name = NameKey::of(stack);
        self.stack_objects
            .range((name, Key::Cluster)..)
            .take_while(move |(other, _)| *other == name)
            .map(|(_, key)| *key)
    }

    pub(crate) fn index_stack(&mut self, key: Key, old: Option<&Object>, new: Option<&Object>) {
        let old = old.and_then(Object::stack);
        let new = new.and_then(Object::stack);
        if old == new {
            return;
        }

        if let Some(old) = old {
            self.stack_objects.remove(&(NameKey::of(old), key));
        }
        self.stack_objects.extend(new.map(|new| (NameKey::of(new), key)));
    }
}
