//! The requests about the engine's volumes.

use crate::{
    Engine, EngineFuture, EngineRequest, JsonBody,
    response::{EngineResponse, decode_model, read_json, read_status, read_value},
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
        self.get(&format!("/volumes/{name}")).returns(read_volume)
    }

    /// Returns an existing volume unchanged.
    pub fn create_volume(&self, request: &VolumeCreateRequest) -> EngineRequest<Volume> {
        self.post("/volumes/create").body(JsonBody::of(request)).returns(read_volume)
    }

    /// The engine refuses to remove a volume that is in use.
    pub fn remove_volume(&self, name: &str) -> EngineRequest<()> {
        self.delete(&format!("/volumes/{name}")).returns(read_status)
    }
}

/// Leaves out `Status`. A plugin may put any JSON there, and the model accepts only empty objects.
fn read_volume(response: EngineResponse) -> EngineFuture<Volume> {
    Box::pin(async move {
        let mut volume = read_value(response).await?;
        if let Some(fields) = volume.as_object_mut() {
            fields.remove("Status");
        }

        decode_model(volume.to_string().as_bytes())
    })
}
