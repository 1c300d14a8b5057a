//! `services`: lists the service instances that have registered a key under `services/`.

use clap::Args;
use raftdeck_shared::{client::KeyRange, etcd::etcdserverpb::KeyValue};
use serde::Serialize;

use super::text;
use crate::{
    command::{ANYBODY, Roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, column},
};

/// Services register under `services/NAME/INSTANCE`.
const SERVICES: &str = "services/";

#[derive(Clone, Debug, Args)]
pub struct Services {}

impl Resource for Services {
    const ROLES: Roles = ANYBODY;
    const COLUMNS: Columns = &[column("service", 0), column("instance", 0), column("address", 0)];
    const JSON_FIELD: Option<&str> = Some("services");
    type Report = Vec<Service>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Service>>, Failure> {
        let (found, _) = reader.target.keys()?.read_all(KeyRange::prefix(SERVICES)).await?;
        let service = |key: &KeyValue| {
            let path = text(&key.key[SERVICES.len()..]);
            let (service, instance) = path.split_once('/').unwrap_or((&path, ""));
            Service { service: service.to_owned(), instance: instance.to_owned(), address: text(&key.value) }
        };
        Ok(Partial::complete(found.iter().map(service).collect()))
    }

    fn rows(services: &Self::Report) -> Vec<Row> {
        services.iter().map(Service::row).collect()
    }
}

#[derive(Debug, Serialize)]
pub struct Service {
    service: String,
    instance: String,
    address: String,
}

impl Service {
    fn row(&self) -> Row {
        Row::default()
            .name("service", &self.service)
            .field("instance", &*self.instance)
            .field("address", &*self.address)
    }
}
