//! The requests about the engine's networks. An `id` may also be a name.

use crate::{
    Engine, EngineRequest, JsonBody,
    response::{read_json, read_status},
};
use bollard::models::{
    Network, NetworkConnectRequest, NetworkCreateRequest, NetworkCreateResponse,
    NetworkDisconnectRequest, NetworkInspect,
};

impl Engine {
    /// The list omits the attached containers.
    pub fn list_networks(&self) -> EngineRequest<Vec<Network>> {
        self.get("/networks").returns(read_json)
    }

    pub fn inspect_network(&self, id: &str) -> EngineRequest<NetworkInspect> {
        self.get(&format!("/networks/{id}")).returns(read_json)
    }

    pub fn create_network(
        &self,
        request: &NetworkCreateRequest,
    ) -> EngineRequest<NetworkCreateResponse> {
        self.post("/networks/create").body(JsonBody::of(request)).returns(read_json)
    }

    /// The engine refuses to remove a network that is in use.
    pub fn remove_network(&self, id: &str) -> EngineRequest<()> {
        self.delete(&format!("/networks/{id}")).returns(read_status)
    }

    /// The body is a [`NetworkConnectRequest`].
    pub fn connect_network(&self, id: &str, body: JsonBody) -> EngineRequest<()> {
        self.post(&format!("/networks/{id}/connect")).body(body).returns(read_status)
    }

    /// The body is a [`NetworkDisconnectRequest`].
    pub fn disconnect_network(&self, id: &str, body: JsonBody) -> EngineRequest<()> {
        self.post(&format!("/networks/{id}/disconnect")).body(body).returns(read_status)
    }
}

impl From<NetworkConnectRequest> for JsonBody {
    fn from(request: NetworkConnectRequest) -> Self {
        Self::of(&request)
    }
}

impl From<NetworkDisconnectRequest> for JsonBody {
    fn from(request: NetworkDisconnectRequest) -> Self {
        Self::of(&request)
    }
}
