//! The program of docs/client-library.md.

#![allow(clippy::print_stdout)] // a program, not a library

use batchkv_client::{Batch, Client};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder().connect(&["127.0.0.1:8080"]).await?;
    client.put("fruit", "apple").await?;
    println!("{} visits", client.increment("visits", 5).await?);

    let mut batch = Batch::new();
    batch.put(b"nut", b"hazel")?.get(b"fruit")?.get(b"berry")?;
    println!("{:?}", client.execute(batch).await);

    client.close().await?;
    Ok(())
}
