//! Has the source send events faster than the follower commits them.

use crate::source::RELEASES;
use crate::world::{Reached, ms, run, seeds};
use tokio::time::sleep;

#[test]
fn events_beyond_the_memory_of_the_spool_stay_in_order() {
    let mut reached = Reached::default();
    for seed in seeds(2) {
        run(seed, RELEASES[(seed % 3) as usize], &mut reached, async |world| {
            world.start_follower();
            world.until_current().await;
            world.follower().members[0].stall.extend(world.disturb(ms(3000)));
            for long_values in [0, 50, 6, 6] {
                world.long_values.set(long_values);
                world.write_at_source(20 + 3 * long_values);
                sleep(ms(500)).await;
            }
            world.until_current().await;
            assert_eq!(
                world.follower().following().jumps,
                1,
                "only the first copy takes a snapshot"
            );
        });
    }
    reached.require(&["events are spooled to a file"]);
}
