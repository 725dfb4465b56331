//! Defines what a deployment would change. Nothing here holds the data of a secret or a digest of
//! it.

use super::FieldChange;
use crate::text_enum::text_enum;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackPlan {
    /// Identifies the versions of the stack's objects that the plan assumes.
    pub base: String,
    /// In the order of the deployment. Unchanged objects are omitted.
    pub changes: Vec<ObjectChange>,
    /// The pinned image by the name of a service.
    pub images: BTreeMap<String, String>,
    /// The reasons for which the manager would refuse the deployment, such as a quota.
    pub errors: Vec<String>,
    /// What becomes true with this deployment, such as the node of a bind. It needs no action.
    pub notes: Vec<String>,
    /// Includes the tasks that would fit on no node.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ObjectChange {
    pub kind: ObjectKind,
    pub name: String,
    /// Empty for an object that does not exist yet.
    #[serde(rename = "ID")]
    pub id: String,
    pub action: ObjectAction,
    /// `Old` is null for an added field, and `New` for a removed one.
    pub fields: Vec<FieldChange>,
    /// Says what happens to the tasks and why, such as "replaces 3 tasks, because the image
    /// changes". May be empty.
    pub effect: String,
}

text_enum! {
    #[derive(Default)]
    ObjectKind as "ObjectKind" {
        Network = "network",
        Secret = "secret",
        Config = "config",
        #[default] Service = "service",
    }
}

text_enum! {
    #[derive(Default)]
    ObjectAction as "ObjectAction" {
        Create = "create",
        #[default] Update = "update",
        Remove = "remove",
    }
}
