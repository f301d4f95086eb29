//! Pulls one image over plain HTTP, so that its instructions can be counted: `pull DIRECTORY REFERENCE`.

use bramble_oci::{Connection, Registry, RegistryConfig, Store};
use std::error::Error;
use std::path::Path;

fn http_client(_: &Connection<'_>) -> reqwest::ClientBuilder {
    #[expect(deprecated, reason = "bramble uses ring; see FastCipher::provider")]
    let _already_installed = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, reference] = &arguments[..] else {
        return Err("usage: pull DIRECTORY REFERENCE".into());
    };
    let config =
        RegistryConfig { insecure_registries: Vec::new(), docker_config: None, http_client };
    let (registry, store) = (Registry::new(config), Store::open(Path::new(directory))?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(registry.pull(&store, &reference.parse()?, None, &drop::<String>))?;
    Ok(())
}
