import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.kv.PutResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import io.etcd.jetcd.watch.WatchResponse;
import java.io.IOException;
import java.net.URI;
import java.util.Arrays;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Supplier;

/**
 * Does with jetcd what programs do with it, while members are killed. Start {@code raft-kv playground}, and then
 *
 * <pre>
 * mvn compile dependency:copy-dependencies
 * java -cp 'target/classes:target/dependency/*' Example 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379
 * </pre>
 *
 * It ends with the first thing that is not as it should be.
 */
public final class Example {
    /** How long a lease lives that nobody renews, in seconds. */
    private static final long TTL = 10;

    private final Client client;
    private final KV kv;

    private Example(Client client) {
        this.client = client;
        this.kv = client.getKVClient();
    }

    public static void main(String[] arguments) throws Exception {
        var endpoints = Arrays.stream(arguments[0].split(",")).map(member -> URI.create("http://" + member));
        try (var client = Client.builder().endpoints(endpoints.toList()).build()) {
            var example = new Example(client);
            example.keys();
            example.watch();
            example.lease();
            example.lock();
            example.election();
        }
    }

    /** Returns when every member was killed, the leader first, and runs again. */
    private static void membersAreKilled() {
        System.out.println("Kill the leader and start it again, then the other members; then press Enter.");
        try {
            while (System.in.read() != '\n') {}
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
    }

    /**
     * Calls until a member answers, up to 200 times. What a member took that was killed may have happened; here it does
     * no harm to do it twice.
     */
    private static <T> T untilAnswered(Supplier<CompletableFuture<T>> call) throws Exception {
        for (var attempt = 1; ; attempt++) {
            try {
                return call.get().get();
            } catch (ExecutionException error) {
                if (attempt == 200) {
                    throw error;
                }
                Thread.sleep(100);
            }
        }
    }

    private void keys() throws Exception {
        kv.put(bytes("greeting"), bytes("hello")).get();
        var swapped = kv.txn()
                .If(new Cmp(bytes("greeting"), Cmp.Op.EQUAL, CmpTarget.value(bytes("hello"))))
                .Then(Op.put(bytes("greeting"), bytes("good bye"), PutOption.DEFAULT))
                .Else(Op.get(bytes("greeting"), GetOption.DEFAULT))
                .commit()
                .get();
        check(swapped.isSucceeded(), "the transaction should find what was put");
        check("good bye".equals(value("greeting")), "the transaction should put");
        kv.delete(bytes("greeting")).get();
        check(value("greeting") == null, "the key should be deleted");
    }

    /** Watches a key while it is written and members die. */
    private void watch() throws Exception {
        var revision = kv.delete(bytes("watched")).get().getHeader().getRevision();
        var writer = inBackground(this::writeWhileMembersAreKilled);
        everyChange("watched", revision + 1);
        writer.get();
    }

    /**
     * Takes each change of a key once, in order, until its value is "last". jetcd resumes most watches by itself, but ends
     * some when a connection breaks ("channel closed"): so the next one begins here, where the last one ended.
     */
    private void everyChange(String key, long revision) throws Exception {
        var version = 1;
        while (true) {
            // An empty one says that the watch broke.
            BlockingQueue<Optional<WatchResponse>> responses = new LinkedBlockingQueue<>();
            var later = WatchOption.builder().withRevision(revision).build();
            try (var watcher = client.getWatchClient().watch(bytes(key), later,
                    response -> responses.add(Optional.of(response)), error -> responses.add(Optional.empty()))) {
                for (var response = responses.take(); response.isPresent(); response = responses.take()) {
                    for (var event : response.get().getEvents()) {
                        var change = event.getKeyValue();
                        check(change.getVersion() == version, change.getVersion() + " in the place of " + version);
                        version++;
                        revision = change.getModRevision() + 1;
                        if (change.getValue().equals(bytes("last"))) {
                            return;
                        }
                    }
                }
            }
            Thread.sleep(100);
        }
    }

    private PutResponse writeWhileMembersAreKilled() throws Exception {
        var killed = CompletableFuture.runAsync(Example::membersAreKilled);
        while (!killed.isDone()) {
            untilAnswered(() -> kv.put(bytes("watched"), bytes("another")));
            Thread.sleep(10);
        }
        return untilAnswered(() -> kv.put(bytes("watched"), bytes("last")));
    }

    /** A key stays for as long as its lease is renewed, and goes when that is revoked. */
    private void lease() throws Exception {
        var lease = renewedLease();
        untilAnswered(() -> kv.put(bytes("leased"), bytes("value"), PutOption.builder().withLeaseId(lease).build()));
        membersAreKilled();
        // By then it would have expired, were it not renewed.
        Thread.sleep((TTL + 2) * 1000);
        check(value("leased") != null, "the lease should live");
        untilAnswered(() -> client.getLeaseClient().revoke(lease));
        check(value("leased") == null, "the key should go with its lease");
    }

    /** Returns a lease that this client renews until it is revoked. */
    private long renewedLease() throws Exception {
        var lease = untilAnswered(() -> client.getLeaseClient().grant(TTL)).getID();
        client.getLeaseClient().keepAlive(lease, Observers.observer(renewed -> {}));
        return lease;
    }

    /** The second owner waits for the first. */
    private void lock() throws Exception {
        var lock = client.getLockClient();
        var owner = renewedLease();
        var first = untilAnswered(() -> lock.lock(bytes("lock"), owner)).getKey();
        var lease = renewedLease();
        var second = inBackground(() -> untilAnswered(() -> lock.lock(bytes("lock"), lease)));
        membersAreKilled();
        check(!second.isDone(), "two own the lock");
        untilAnswered(() -> lock.unlock(first));
        var key = second.get().getKey();
        untilAnswered(() -> lock.unlock(key));
    }

    /** One candidate leads; the other follows when it resigns. */
    private void election() throws Exception {
        var election = client.getElectionClient();
        var name = bytes("election");
        var owner = renewedLease();
        var first = untilAnswered(() -> election.campaign(name, owner, bytes("first"))).getLeader();
        var lease = renewedLease();
        var second = inBackground(() -> untilAnswered(() -> election.campaign(name, lease, bytes("second"))));
        membersAreKilled();
        check(!second.isDone(), "two lead");
        var leader = untilAnswered(() -> election.leader(name)).getKv().getValue();
        check(leader.equals(bytes("first")), leader + " leads");
        untilAnswered(() -> election.resign(first));
        second.get();
        leader = untilAnswered(() -> election.leader(name)).getKv().getValue();
        check(leader.equals(bytes("second")), leader + " leads");
    }

    private static <T> CompletableFuture<T> inBackground(Callable<T> call) {
        return CompletableFuture.supplyAsync(() -> {
            try {
                return call.call();
            } catch (Exception error) {
                throw new IllegalStateException(error);
            }
        });
    }

    private String value(String key) throws Exception {
        var found = untilAnswered(() -> kv.get(bytes(key))).getKvs();
        return found.isEmpty() ? null : found.get(0).getValue().toString(UTF_8);
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }

    private static void check(boolean holds, String rule) {
        if (!holds) {
            throw new IllegalStateException(rule);
        }
    }
}
