//! The requests about the engine's volumes.

use crate::{
    Engine, EngineRequest, JsonBody,
    response::{read_json, read_status},
};
use bollard::models::{Volume, VolumeCreateRequest, VolumeListResponse};

impl Engine {
    /// Takes the filters as JSON, which may come from a client, or an empty text. The engine calls
    /// each volume plugin for the list.
    pub fn list_volumes(&self, filters: &str) -> EngineRequest<VolumeListResponse> {
        let mut request = self.get("/volumes");
        if !filters.is_empty() {
            request = request.query("filters", filters);
        }

        request.returns(read_json)
    }

    pub fn inspect_volume(&self, name: &str) -> EngineRequest<Volume> {
        self.get(&format!("/volumes/{name}")).returns(read_json)
    }

    /// Returns an existing volume unchanged.
    pub fn create_volume(&self, request: &VolumeCreateRequest) -> EngineRequest<Volume> {
        self.post("/volumes/create").body(JsonBody::of(request)).returns(read_json)
    }

    /// The engine refuses to remove a volume that is in use.
    pub fn remove_volume(&self, name: &str) -> EngineRequest<()> {
        self.delete(&format!("/volumes/{name}")).returns(read_status)
    }
}
