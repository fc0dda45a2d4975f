import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.apache.flink.api.common.JobID;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.runtime.execution.ExecutionState;
import org.apache.flink.runtime.jobgraph.SavepointRestoreSettings;
import org.apache.flink.runtime.jobmaster.JobResult;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.streaming.api.checkpoint.ListCheckpointed;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.source.legacy.SourceFunction;
import org.apache.flink.table.api.Schema;
import org.apache.flink.table.api.bridge.java.StreamTableEnvironment;
import org.apache.flink.table.connector.ChangelogMode;
import org.apache.flink.types.Row;
import org.apache.flink.types.RowKind;
import org.apache.iceberg.catalog.Catalog;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.flink.FlinkCatalog;

/**
 * A Flink cluster with one SQL job, which job.py controls by lines on the standard input. The arguments are a folder with
 * setup.sql and changes.txt, and settings of Flink as NAME=VALUE.
 */
public class Upserts {
    private static final Semaphore WANTED = new Semaphore(0);
    private static final Semaphore EMITTED = new Semaphore(0);

    private final Path folder;
    private final Configuration settings;
    private final MiniCluster cluster;
    private Catalog catalog;
    private JobID job;
    private CompletableFuture<JobResult> result;

    /** Emits the next line of a file when asked to. Its position is Flink's state, like an offset in Kafka. */
    public static class Changes implements SourceFunction<Row>, ListCheckpointed<Integer> {
        private final String file;
        private int position;
        private volatile boolean isCancelled;

        Changes(String file) {
            this.file = file;
        }

        @Override
        public void run(SourceContext<Row> context) throws Exception {
            List<String> lines = Files.readAllLines(Path.of(file));
            while (!isCancelled) {
                if (WANTED.tryAcquire(100, TimeUnit.MILLISECONDS)) {
                    synchronized (context.getCheckpointLock()) {
                        for (String change : lines.get(position++).split(" ")) {
                            String[] parts = change.split("=", -1);
                            RowKind kind = parts[1].isEmpty() ? RowKind.DELETE : RowKind.UPDATE_AFTER;
                            context.collect(Row.ofKind(kind, Long.valueOf(parts[0]), parts[1]));
                        }
                    }
                    EMITTED.release();
                }
            }
        }

        @Override
        public void cancel() {
            isCancelled = true;
        }

        @Override
        public List<Integer> snapshotState(long checkpoint, long timestamp) {
            return List.of(position);
        }

        @Override
        public void restoreState(List<Integer> state) {
            position = state.get(0);
        }
    }

    private Upserts(Path folder, Configuration settings) throws Exception {
        this.folder = folder;
        this.settings = settings;
        var shape = new MiniClusterConfiguration.Builder().setConfiguration(settings).setCommonBindAddress("127.0.0.1");
        cluster = new MiniCluster(shape.setNumSlotsPerTaskManager(1).build());
        cluster.start();
    }

    private String start(String savepoint) throws Exception {
        var streams = new StreamExecutionEnvironment(settings);
        var tables = StreamTableEnvironment.create(streams);
        tables.getConfig().addConfiguration(settings);
        for (String statement : Files.readString(folder.resolve("setup.sql")).split(";")) {
            tables.executeSql(statement);
        }
        catalog = ((FlinkCatalog) tables.getCatalog("lake").orElseThrow()).catalog();
        var type = Types.ROW_NAMED(new String[] {"id", "payload"}, Types.LONG, Types.STRING);
        var source = streams.addSource(new Changes(folder.resolve("changes.txt").toString()), type).uid("changes");
        var schema = Schema.newBuilder().column("id", "BIGINT NOT NULL").column("payload", "STRING").primaryKey("id").build();
        tables.createTemporaryView("changes", tables.fromChangelogStream(source, schema, ChangelogMode.upsert(false)));
        tables.createStatementSet().addInsertSql("INSERT INTO lake.sales.orders SELECT * FROM changes").attachAsDataStream();
        var graph = streams.getStreamGraph().getJobGraph();
        if (!savepoint.isEmpty()) {
            graph.setSavepointRestoreSettings(SavepointRestoreSettings.forPath(savepoint, false));
        }
        job = cluster.submitJob(graph).get().getJobID();
        result = cluster.requestJobResult(job);
        while (!isRunning()) {
            throwIfFailed();
            Thread.sleep(100);
        }
        return job.toString();
    }

    private boolean isRunning() throws Exception {
        var tasks = cluster.getExecutionGraph(job).get().getAllExecutionVertices();
        for (var task : tasks) {
            if (task.getExecutionState() != ExecutionState.RUNNING) {
                return false;
            }
        }
        return tasks.iterator().hasNext();
    }

    private void throwIfFailed() throws Exception {
        if (result.isDone()) {
            result.get().toJobExecutionResult(getClass().getClassLoader());
        }
    }

    private void emit() throws Exception {
        WANTED.release();
        while (!EMITTED.tryAcquire(1, TimeUnit.SECONDS)) {
            throwIfFailed();
        }
    }

    private String checkpoint() throws Exception {
        emit();
        return cluster.triggerCheckpoint(job).get();
    }

    private String stop() throws Exception {
        emit();
        String savepoint = cluster.stopWithSavepoint(job, folder.toUri().toString(), false, SavepointFormatType.CANONICAL).get();
        result.get();
        throwIfFailed();
        return savepoint;
    }

    /** Returns the milliseconds to load the table and plan a full scan. */
    private String plan() throws Exception {
        long began = System.nanoTime();
        try (var tasks = catalog.loadTable(TableIdentifier.of("sales", "orders")).newScan().planFiles()) {
            tasks.forEach(task -> {});
        }
        return String.valueOf((System.nanoTime() - began) / 1e6);
    }

    public static void main(String[] arguments) {
        try (var input = new BufferedReader(new InputStreamReader(System.in))) {
            var settings = new Configuration();
            for (String setting : List.of(arguments).subList(1, arguments.length)) {
                String[] parts = setting.split("=", 2);
                settings.setString(parts[0], parts[1]);
            }
            var upserts = new Upserts(Path.of(arguments[0]), settings);
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ", 2);
                System.out.println(switch (words[0]) {
                    case "start" -> upserts.start(words[1]);
                    case "checkpoint" -> upserts.checkpoint();
                    case "stop" -> upserts.stop();
                    case "plan" -> upserts.plan();
                    default -> throw new IllegalArgumentException(line);
                });
            }
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }
}
