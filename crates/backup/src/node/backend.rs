//! Presents the server to `rustic_core` as a repository that has only an index and accepts only
//! packs.

use super::connection::ServerConnection;
use crate::{
    messages::{Request, Response},
    repository::{Cipher, visit_packed_nodes},
};
use bytes::Bytes;
use rustic_core::{
    BytesList, DataId, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult,
    WriteBackend,
};
use std::{collections::HashSet, sync::Arc, sync::Mutex};

/// What the listings of a snapshot need.
#[derive(Default)]
pub(super) struct BlobCatalog {
    pub(super) stored_trees: HashSet<Id>,
    /// Those of the stream. `None` if `rustic_core` has skipped it.
    pub(super) chunks: Option<Vec<DataId>>,
}

pub(super) struct ServerBackend {
    pub(super) server: Arc<ServerConnection>,
    pub(super) index_parts: u32,
    pub(super) cipher: Cipher,
    pub(super) catalog: Mutex<BlobCatalog>,
}

impl ServerBackend {
    fn call(&self, request: &Request) -> Response {
        self.server.call(request).unwrap_or_else(|error| self.server.abort(error))
    }
}

impl ReadBackend for ServerBackend {
    fn location(&self) -> String {
        "leader".to_owned()
    }

    /// The ID of an index file begins with the number of its part.
    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let parts = if kind == FileType::Index { self.index_parts } else { 0 };
        Ok((0..parts)
            .map(|part| (Id::new(std::array::from_fn(|at| part.to_le_bytes()[at % 4])), 0))
            .collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        if kind != FileType::Index {
            return Err(unsupported());
        }

        match self.call(&Request::ReadIndex { part: id.as_u32() }) {
            Response::Index { chunks, trees } => {
                self.catalog.lock().expect("the lock is not poisoned").stored_trees.extend(trees);
                Ok(chunks.into_vec().into())
            }
            _ => Err(unsupported()),
        }
    }

    fn read_partial(&self, _: FileType, _: &Id, _: bool, _: u32, _: u32) -> RusticResult<Bytes> {
        Err(unsupported())
    }

    fn warmup_path(&self, _: FileType, _: &Id) -> String {
        String::new()
    }
}

impl WriteBackend for ServerBackend {
    /// Drops the configuration, the index and the snapshot, because the server writes its own.
    ///
    /// The third argument is `cacheable`, which `rustic_core` sets for exactly the packs of trees.
    fn write_bytes(
        &self,
        kind: FileType,
        _: &Id,
        has_trees: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        if kind != FileType::Pack {
            return Ok(());
        }

        let pack = content.into_vec().concat();
        if has_trees {
            let outcome = visit_packed_nodes(&self.cipher, &pack, &mut |node| {
                self.catalog.lock().expect("the lock is not poisoned").chunks = node.content;
                Ok(())
            });
            outcome.unwrap_or_else(|error| self.server.abort(error));
        } else {
            self.call(&Request::AddPack(pack.into()));
        }

        Ok(())
    }

    fn remove(&self, _: FileType, _: &Id, _: bool) -> RusticResult<()> {
        Err(unsupported())
    }
}

fn unsupported() -> Box<RusticError> {
    RusticError::new(ErrorKind::Unsupported, "a node only reads the index and adds packs")
}
