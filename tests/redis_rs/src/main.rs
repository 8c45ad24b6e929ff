//! Stores each line of its input as a key, through redis-rs in Sentinel mode. It then prints the process id of the member that it used.
//!
//! The arguments are the sentinels' URLs.

use std::error::Error;
use std::time::Duration;

use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{Connection, InfoDict, RedisResult, TypedCommands};

fn main() -> Result<(), Box<dyn Error>> {
    let sentinels: Vec<String> = std::env::args().skip(1).collect();
    let mut client = SentinelClient::build(
        sentinels,
        "mymaster".into(),
        None,
        SentinelServerType::Master,
    )?;
    let mut connection = client.get_connection()?;
    for key in std::io::stdin().lines() {
        let key = key?;
        while let Err(error) = store(&mut connection, &key) {
            eprintln!("{error}");
            std::thread::sleep(Duration::from_millis(50));
            match client.get_connection() {
                Ok(new) => connection = new,
                Err(error) => eprintln!("{error}"),
            }
        }
    }
    Ok(())
}

fn store(connection: &mut Connection, key: &str) -> RedisResult<()> {
    connection.set(key, "stored")?;
    let info: InfoDict = redis::cmd("INFO").arg("server").query(connection)?;
    println!("{}", info.get::<u32>("process_id").unwrap_or_default());
    Ok(())
}
