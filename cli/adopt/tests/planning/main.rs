//! Plans the adoption of small Docker swarms.

mod data;
mod objects;
mod services;
mod world;
