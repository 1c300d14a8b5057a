//! A real process on a file system without free space. It needs the right to mount one, and is skipped without it.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
    process::Command,
    time::Duration,
};

use raftdeck_shared::{
    client::ClientError,
    ids::{JobId, LeaseToken},
    wire::{ClaimRequest, NewJob, PurgeRequest},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{TIMEOUT, wait_for},
};
use tempfile::TempDir;
use tonic::Code;

/// A file system in memory, which is unmounted with its test.
struct Mount(TempDir);

impl Mount {
    fn new(options: &str) -> Option<Mount> {
        let dir = tempfile::tempdir().unwrap();
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(dir.path()).output();
        mounted.is_ok_and(|output| output.status.success()).then_some(Mount(dir))
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(self.path()).status(); // The directory then stays.
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_on_a_full_disk_and_a_purge_makes_room() {
    let Some(disk) = Mount::new("size=180m") else {
        raftdeck_test_support::report::skip("no file system can be mounted here");
        return;
    };
    fs::create_dir(disk.path().join("n1")).unwrap();
    let mut cluster = Cluster::of_file(|ports| {
        let (api, peer) = (ports.api(1), ports.peer(1));
        format!(
            "cluster_id = \"full\"\n[disk]\nfree_min_mb = 45\n[log]\nkeep_bytes = 1000000\n[executor]\nconcurrency = 0\n\
             [handlers.later]\nexternal = true\n[[nodes]]\nid = 1\napi = \"{api}\"\npeer = \"{peer}\"\n"
        )
    });
    std::os::unix::fs::symlink(disk.path().join("n1"), cluster.data(0)).unwrap();
    let reserve = cluster.data(0).join("reserve");
    let client = cluster.client(None);
    let submit = async |timeout| {
        let payload = raftdeck_test_support::noise(400_000).into();
        client.submit(NewJob { handler: "later".into(), payload, ..Default::default() }, timeout).await
    };

    cluster.spawn(0);
    wait_for("the reserve", TIMEOUT, async || Ok(fs::metadata(&reserve)?)).await;
    for _ in 0..50 {
        submit(TIMEOUT).await.unwrap();
        let claim = ClaimRequest {
            worker: "w".into(),
            handlers: vec!["later".into()],
            max_jobs: 1,
            lease_ms: 9_000,
            ..Default::default()
        };
        let job = client.claim(claim).await.unwrap().jobs.remove(0);
        client.ack(JobId(job.id), LeaseToken(job.token), Default::default(), TIMEOUT).await.unwrap();
    }
    cluster.kill(0);

    // Another program takes all that is left.
    let filler = disk.path().join("filler");
    io::copy(&mut io::repeat(7).take(1 << 30), &mut File::create(&filler).unwrap()).unwrap_err();
    cluster.spawn(0);
    let refusal = wait_for("a refusal", TIMEOUT, async || match submit(Duration::from_millis(500)).await {
        Err(ClientError::Refused { code, message }) => Ok((code, message)),
        Err(other) => Err(other.into()),
        Ok(job) => panic!("{job:?} was accepted"),
    });
    let (code, message) = refusal.await;
    assert_eq!(code, Code::ResourceExhausted);
    assert!(message.starts_with("no disk space for more jobs: n1 (") && message.contains("the limit is 45 MB)"));
    assert!(message.contains("`raftdeck status` says how to free some"), "{message}");
    assert!(!reserve.exists());

    client.call(PurgeRequest { queue: "default".into(), ..PurgeRequest::default() }, TIMEOUT).await.unwrap();
    submit(TIMEOUT).await.expect("the space of the purged jobs is free");
    fs::remove_file(filler).unwrap();
    wait_for("the reserve", TIMEOUT, async || Ok(fs::metadata(&reserve)?)).await;
}
