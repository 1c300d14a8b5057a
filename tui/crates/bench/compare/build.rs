//! Generates the gRPC clients from `proto/`.

const PROTO: &str = "../../../../proto";
const FILES: [&str; 2] = ["jobs.proto", "etcd/rpc.proto"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={PROTO}");
    let builder = tonic_prost_build::configure().bytes(".").build_server(false).build_transport(false);
    Ok(builder.compile_fds(protox::compile(FILES, [PROTO])?)?)
}
