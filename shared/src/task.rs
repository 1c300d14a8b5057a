//! Spawns tokio tasks as trait objects. This saves build time, since tokio compiles about 200 functions per task type.

use std::any::Any;

use futures_util::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let work: BoxFuture<'static, T> = Box::pin(work);
    tokio::spawn(work)
}

/// Like [`tokio::task::spawn_blocking`]. The work starts immediately, and continues if the returned future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    output_of(spawn_untyped(Box::new(|| Box::new(work()))))
}

type Output = Box<dyn Any + Send>;

/// Has no type parameters, so that tokio's code for blocking tasks is compiled only once.
fn spawn_untyped(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
    tokio::task::spawn_blocking(work)
}

async fn output_of<T: 'static>(task: JoinHandle<Output>) -> Result<T, JoinError> {
    Ok(*task.await?.downcast().expect("the work returns this type"))
}
