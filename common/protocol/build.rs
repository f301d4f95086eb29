//! Compiles the schema of Mesos' messages into a descriptor.

use protobuf::Message;
use std::error::Error;
use std::path::PathBuf;

const SCHEMA: &str = "src/mesos/mesos.proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SCHEMA}");
    let files = protobuf_parse::Parser::new()
        .pure()
        .include("src/mesos")
        .input(SCHEMA)
        .file_descriptor_set()?;
    let file = files.file.first().ok_or("the schema is empty")?;
    let directory = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    Ok(std::fs::write(directory.join("mesos.descriptor"), file.write_to_bytes()?)?)
}
