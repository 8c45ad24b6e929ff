//! Logs stay within their pool while a member stands still.

use super::operation_log::{FIRST_CHUNK_TIME, STALLED_NODE};
use super::scenarios::{followers, leave_behind, with_three};
use crate::Config;

const POOL_BYTES: usize = 16 << 10;

#[test]
#[ignore = "full tier"]
fn an_absent_member_costs_the_others_no_more_than_their_pool() {
    with_three(Config::default(), async |cluster| {
        for member in cluster.all() {
            member.groups.limit_logs(POOL_BYTES);
        }
        let absent = leave_behind(cluster).await?;
        let status = cluster.leader().ok_or("no leader")?.handle.status();
        for member in status.members.iter() {
            assert_eq!(member.matched.is_none(), member.id == absent);
        }
        for member in cluster.all() {
            let bytes = member.handle.status().log_bytes;
            assert!(bytes <= POOL_BYTES / 2 * 3, "{}: {bytes}", member.id);
        }
        cluster.settle().await?;
        assert!(cluster.referee.borrow().installs > 0, "it came by entries");
        Ok(())
    });
}

#[test]
#[ignore = "full tier"]
fn a_follower_that_applies_nothing_takes_no_more_entries_than_its_pool() {
    with_three(Config::default(), async |cluster| {
        let follower = cluster.member(followers(cluster)[0]).ok_or("gone")?;
        follower.groups.limit_logs(POOL_BYTES);
        STALLED_NODE.set(Some(follower.id));
        for _ in 0..600 {
            cluster.write_one().await?;
        }
        let bytes = follower.handle.status().log_bytes;
        assert!(
            (POOL_BYTES / 2..POOL_BYTES / 2 * 3).contains(&bytes),
            "{bytes}"
        );
        STALLED_NODE.set(None);
        Ok(())
    });
}

#[test]
#[ignore = "full tier"]
fn a_member_gets_its_snapshot_although_a_chunk_outlasts_the_timeout() {
    with_three(Config::default(), async |cluster| {
        for member in cluster.all() {
            member.groups.limit_logs(POOL_BYTES);
        }
        leave_behind(cluster).await?;
        FIRST_CHUNK_TIME.set(Some(3 * Config::default().election_max));
        cluster.settle().await?;
        FIRST_CHUNK_TIME.set(None);
        assert!(cluster.referee.borrow().installs > 0, "it came by entries");
        Ok(())
    });
}
