//! Starts tasks as tokio does, but as trait objects: tokio compiles about 200 functions for each type of task.

use std::any::Any;

use futures_util::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

/// As [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let work: BoxFuture<'static, T> = Box::pin(work);
    tokio::spawn(work)
}

/// As [`tokio::task::spawn_blocking`]: the work starts at once, and goes on if the returned future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    output_of(spawn_untyped(Box::new(|| Box::new(work()))))
}

type Output = Box<dyn Any + Send>;

fn spawn_untyped(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
    tokio::task::spawn_blocking(work)
}

async fn output_of<T: 'static>(task: JoinHandle<Output>) -> Result<T, JoinError> {
    Ok(*task.await?.downcast().expect("the work returns this type"))
}
