//! The owner of each partition at the start: by --assignment, by the data directory, or `p mod N`.

use batchkv_protocol::limits::{PARTITIONS_DEFAULT, PARTITIONS_MAX};
use batchkv_protocol::{Ownership, PartitionMap};
use batchkv_server::executor::durable::StoredAssignment;

/// The flags that decide the map.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MapFlags<'a> {
    pub(crate) servers: u32,
    pub(crate) partitions: Option<u32>,
    pub(crate) assignment: Option<&'a str>,
}

impl MapFlags<'_> {
    /// The map of a cluster's member. Only its number of partitions counts.
    pub(crate) fn of_member(self) -> Result<PartitionMap, String> {
        match self.assignment {
            Some(_) => Err(
                "--assignment: a cluster places its partitions itself; leave this flag or --cluster out".to_owned(),
            ),
            None => self.modulo(PARTITIONS_DEFAULT),
        }
    }

    /// The map of a server outside a cluster, whose data directory has the assignment `stored`.
    pub(crate) fn of_server(self, stored: &StoredAssignment) -> Result<PartitionMap, String> {
        let Some(text) = self.assignment else {
            return match stored {
                StoredAssignment::Listed(text) => self
                    .listed(text)
                    .map_err(|reason| format!("the assignment in --data-dir: {reason}")),
                _ => self.modulo(PartitionMap::partitions_default(self.servers)),
            };
        };
        let map = self.listed(text);
        let map = map.map_err(|reason| format!("--assignment: {reason}"))?;
        let other = match stored {
            StoredAssignment::Modulo if !map.is_modulo() => "p mod N",
            StoredAssignment::Listed(text) if *text != map.assignment() => text,
            _ => return Ok(map),
        };
        Err(format!(
            "--assignment: the records in --data-dir were stored under the assignment {other}; leave the flag out, or name an \
             empty directory"
        ))
    }

    fn modulo(self, partitions_default: u32) -> Result<PartitionMap, String> {
        let (partitions, servers) = (self.partitions.unwrap_or(partitions_default), self.servers);
        PartitionMap::fixed(partitions, servers)
            .map_err(|error| format!("--partitions {partitions} --servers {servers}: {error}"))
    }

    /// Parses the owners of all partitions.
    fn listed(self, text: &str) -> Result<PartitionMap, String> {
        let (servers, last) = (self.servers, self.servers - 1);
        let ownership = |(partition, word): (usize, &str)| match word.trim().parse() {
            Ok(owner) if owner < servers => Ok(Ownership { owner, epoch: 1 }),
            _ => Err(format!(
                "partition {partition} has the owner {word:?}; with --servers {servers} allowed are 0 to {last}"
            )),
        };
        let owners = text.split(',').enumerate().map(ownership);
        let owners: Box<[Ownership]> = owners.collect::<Result<_, _>>()?;
        let listed = owners.len();
        if let Some(partitions) = self.partitions.filter(|&it| it as usize != listed) {
            return Err(format!(
                "it has {listed} owners, but --partitions is {partitions}; name one owner for each partition"
            ));
        }
        let map = PartitionMap::new(owners).map_err(|_| {
            format!("it has {listed} owners; name one for each partition, a power of two up to {PARTITIONS_MAX}")
        })?;
        // Clients count the servers by the owners in the map.
        let is_owner = |server| map.partitions().iter().any(|it| it.owner == server);
        match (0..servers).find(|&server| !is_owner(server)) {
            Some(server) => Err(format!(
                "server {server} of --servers {servers} owns no partition; give it one, or use fewer servers"
            )),
            None => Ok(map),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StoredAssignment::{Listed, Modulo, Unknown};

    fn assignment(
        (servers, partitions, assignment): (u32, Option<u32>, Option<&str>),
        stored: &StoredAssignment,
    ) -> Result<String, String> {
        let flags = MapFlags {
            servers,
            partitions,
            assignment,
        };
        flags.of_server(stored).map(|map| map.assignment())
    }

    #[test]
    fn the_flag_or_the_directory_replaces_p_mod_n() {
        let listed = Listed("1,0,0,0".into());
        for (flags, stored, expected) in [
            ((2, None, None), &Unknown, "0,1"),
            ((2, Some(4), None), &Modulo, "0,1,0,1"),
            ((2, None, Some("1, 0,0,0\n")), &Unknown, "1,0,0,0"),
            ((2, Some(4), Some("1,0,0,0")), &listed, "1,0,0,0"),
            ((2, None, None), &listed, "1,0,0,0"),
            ((2, None, Some("0,1,0,1")), &Modulo, "0,1,0,1"),
        ] {
            assert_eq!(assignment(flags, stored).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn a_wrong_assignment_is_named_with_its_cure() {
        let listed = Listed("1,0,0,0".into());
        for (flags, stored, named) in [
            ((2, None, Some("0,1,0")), &Unknown, "3 owners; name one"),
            ((2, None, Some("0,,1,0")), &Unknown, "partition 1 has the"),
            ((2, None, Some("")), &Unknown, "partition 0 has the"),
            ((2, Some(4), Some("0,1")), &Unknown, "--partitions is 4"),
            ((2, None, Some("0,2")), &Unknown, "allowed are 0 to 1"),
            ((2, None, Some("0,-1")), &Unknown, "allowed are 0 to 1"),
            ((3, None, Some("0,1,1,0")), &Unknown, "server 2 of"),
            ((2, None, Some("1,0")), &Modulo, "assignment p mod N"),
            ((2, None, Some("0,1")), &listed, "assignment 1,0,0,0"),
            ((2, Some(8), None), &listed, "in --data-dir: it has 4"),
        ] {
            let error = assignment(flags, stored).unwrap_err();
            assert!(error.contains(named), "{flags:?}: {error}");
        }
    }
}
