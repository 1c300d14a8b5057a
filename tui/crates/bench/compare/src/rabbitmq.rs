//! A driver for RabbitMQ. It uses a quorum queue with publisher confirms, and one channel per client. The queue is
//! declared on the first endpoint, which makes that node its leader. AMQP does not confirm acks, so a job counts as
//! complete once the client library has accepted its ack.

use amqprs::{
    Ack, BasicProperties, Cancel, CloseChannel, FieldTable, Nack, Return,
    callbacks::ChannelCallback,
    channel::{
        BasicAckArguments, BasicConsumeArguments, BasicPublishArguments, BasicQosArguments, Channel,
        ConfirmSelectArguments, ConsumerMessage, QueueDeclareArguments, QueueDeleteArguments,
    },
    connection::{Connection, OpenConnectionArguments},
    error::Error,
};
use anyhow::{Context, Result, anyhow};
use prost::bytes::Bytes;
use tokio::sync::mpsc;

use crate::{
    Options,
    workloads::{PREFETCH, Producer, Queue, Worker},
};

pub struct RabbitMq {
    connections: Vec<Connection>,
    control: Channel,
    queue: String,
}

impl RabbitMq {
    pub async fn open(options: &Options) -> Result<RabbitMq> {
        let (host, port) = options.endpoints[0].rsplit_once(':').context("expected HOST:PORT for --endpoints")?;
        let login = OpenConnectionArguments::new(host, port.parse()?, "guest", "guest");
        let mut connections = Vec::new();
        for _ in 0..options.connections() {
            connections.push(Connection::open(&login).await?);
        }
        let queue = options.names[0].clone();
        let mut arguments = FieldTable::new();
        arguments.insert("x-queue-type".try_into()?, "quorum".into());
        let control = connections[0].open_channel(None).await?;
        control
            .queue_declare(QueueDeclareArguments::durable_client_named(&queue).arguments(arguments).finish())
            .await?;
        Ok(RabbitMq { connections, control, queue })
    }

    async fn channel(&self, number: usize) -> Result<Channel> {
        Ok(self.connections[number % self.connections.len()].open_channel(None).await?)
    }
}

impl Queue for RabbitMq {
    type Producer = Publisher;
    type Worker = Consumer;

    async fn producer(&self, number: usize) -> Result<Publisher> {
        let channel = self.channel(number).await?;
        let (sender, confirms) = mpsc::unbounded_channel();
        channel.register_callback(Confirms(sender)).await?;
        channel.confirm_select(ConfirmSelectArguments::default()).await?;
        Ok(Publisher { channel, queue: self.queue.clone(), confirms })
    }

    async fn worker(&self, number: usize) -> Result<Consumer> {
        let channel = self.channel(number).await?;
        channel.basic_qos(BasicQosArguments::new(0, PREFETCH, false)).await?;
        let (_, deliveries) =
            channel.basic_consume_rx(BasicConsumeArguments::new(&self.queue, &format!("w{number}"))).await?;
        Ok(Consumer { channel, deliveries })
    }

    async fn close(&self) -> Result<()> {
        self.control.queue_delete(QueueDeleteArguments::new(&self.queue)).await?;
        Ok(())
    }
}

/// A publisher has only one message in flight, so each confirm refers to that message.
pub struct Publisher {
    channel: Channel,
    queue: String,
    confirms: mpsc::UnboundedReceiver<Result<()>>,
}

impl Producer for Publisher {
    async fn submit(&mut self, payload: Vec<u8>) -> Result<()> {
        let properties = BasicProperties::default().with_persistence(true).finish();
        self.channel.basic_publish(properties, payload, BasicPublishArguments::new("", &self.queue)).await?;
        self.confirms.recv().await.context("the channel is closed")?
    }
}

/// Forwards the broker's confirms and refusals to a [`Publisher`].
struct Confirms(mpsc::UnboundedSender<Result<()>>);

#[async_trait::async_trait]
impl ChannelCallback for Confirms {
    async fn publish_ack(&mut self, _: &Channel, _: Ack) {
        let _ = self.0.send(Ok(()));
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        let _ = self.0.send(Err(anyhow!("a message was refused")));
    }

    async fn publish_return(&mut self, _: &Channel, reason: Return, _: BasicProperties, _: Vec<u8>) {
        let _ = self.0.send(Err(anyhow!("a message was returned: {reason}")));
    }

    async fn close(&mut self, _: &Channel, reason: CloseChannel) -> Result<(), Error> {
        let _ = self.0.send(Err(anyhow!("the channel is closed: {reason}")));
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, Error> {
        Ok(active)
    }
}

pub struct Consumer {
    channel: Channel,
    deliveries: mpsc::UnboundedReceiver<ConsumerMessage>,
}

impl Worker for Consumer {
    async fn complete_next(&mut self) -> Result<Bytes> {
        let message = self.deliveries.recv().await.context("the channel is closed")?;
        let tag = message.deliver.context("a message has no delivery tag")?.delivery_tag();
        self.channel.basic_ack(BasicAckArguments::new(tag, false)).await?;
        Ok(message.content.unwrap_or_default().into())
    }
}
