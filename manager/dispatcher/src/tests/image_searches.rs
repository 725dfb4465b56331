//! Tests the search for an image on the nodes.

use super::world::{Agent, node, world};
use std::time::Duration;
use swarm_protocol::{
    FromAgent, FromManager,
    images::{ImageList, ImageName, ImageQuery, ImageSearchRequest, SearchMethod},
};
use swarm_store::sessions::OwnSessions as _;

#[tokio::test(start_paused = true)]
async fn a_node_whose_engine_fails_counts_as_silent() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;

    for method in [SearchMethod::ByName, SearchMethod::ByList] {
        for (has_failed, response_count) in [(false, 1), (true, 0)] {
            let request = ImageSearchRequest {
                query: ImageQuery::new(&ImageName::parse("shop").unwrap(), false),
                method,
                nodes: [node(1)].into(),
                time_limit: Duration::from_secs(1),
            };
            let respond = async {
                let response = loop {
                    match agent.receive().await {
                        FromManager::FindImage { request_id, .. } => {
                            break FromAgent::ImageCopy { request_id, copy: None, has_failed };
                        }
                        FromManager::ListImages { request_id } => {
                            let images = ImageList::default();
                            break FromAgent::ImageList { request_id, images, has_failed };
                        }
                        _ => {}
                    }
                };
                agent.send(response).await;
            };

            let (search, ()) = tokio::join!(world.dispatcher.find_image(&request), respond);

            assert_eq!(search.response_count, response_count, "{method:?} {has_failed}");
        }
    }
}
