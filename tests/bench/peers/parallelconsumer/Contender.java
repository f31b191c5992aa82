import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.management.OperatingSystemMXBean;
import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelConsumerOptions.ProcessingOrder;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Benchmarks Confluent's Parallel Consumer with ordering by key and otherwise default settings. It uses the same input
 * and output format as the Go contenders (see package task).
 */
public final class Contender {
  private static final ObjectMapper JSON = new ObjectMapper();

  /** The message payload. */
  public record Refund(String charge, int amount) {}

  public static void main(String[] args) throws Exception {
    JsonNode task = JSON.readTree(args[0]);
    long messages = task.get("Messages").asLong();
    List<String> brokers = new ArrayList<>();
    task.get("Brokers").forEach(b -> brokers.add(b.asText()));
    String topic = task.get("Topic").asText();
    var consumer = new KafkaConsumer<byte[], byte[]>(
        Map.of("bootstrap.servers", String.join(",", brokers), "group.id", topic, "auto.offset.reset", "earliest", "enable.auto.commit", "false"),
        new ByteArrayDeserializer(), new ByteArrayDeserializer());
    var options = ParallelConsumerOptions.<byte[], byte[]>builder()
        .ordering(ProcessingOrder.KEY).maxConcurrency(task.get("Workers").asInt()).consumer(consumer).build();
    var system = (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
    AtomicLong handled = new AtomicLong();
    AtomicLong first = new AtomicLong();
    AtomicLong last = new AtomicLong();
    CountDownLatch done = new CountDownLatch(1);
    long cpu = system.getProcessCpuTime();
    long began = System.nanoTime();
    var processor = ParallelStreamProcessor.createEosStreamProcessor(options);
    processor.subscribe(List.of(topic));
    processor.poll(context -> {
      handle(context.getSingleRecord().value());
      long n = handled.incrementAndGet();
      if (n == 1) {
        first.set(System.currentTimeMillis());
      }
      if (n == messages) {
        last.set(System.nanoTime());
        done.countDown();
      }
    });
    if (!done.await(10, TimeUnit.MINUTES)) {
      System.err.println("after ten minutes only " + handled.get() + " of " + messages + " messages were handled");
      System.exit(1);
    }
    processor.closeDrainFirst();
    report(system.getProcessCpuTime() - cpu, last.get() - began, first.get(), handled.get());
  }

  private static void handle(byte[] body) {
    try {
      if (JSON.readValue(body, Refund.class).charge().isEmpty()) {
        throw new IllegalArgumentException("refund has no charge");
      }
    } catch (Throwable e) { // Exit, because the library would retry forever and its log is discarded.
      e.printStackTrace();
      System.exit(1);
    }
  }

  private static void report(long cpu, long wall, long first, long handled) throws Exception {
    ObjectNode report = JSON.createObjectNode();
    report.put("CPU", cpu / 1e9).put("Wall", wall / 1e9).put("Handled", handled).put("Peak", peak());
    report.put("StartUp", first / 1e3 - Long.parseLong(System.getenv("CLAIMONCE_BENCH_STARTED")) / 1e9);
    System.out.println(report);
  }

  private static long peak() throws Exception {
    for (String line : Files.readAllLines(Path.of("/proc/self/status"))) {
      if (line.startsWith("VmHWM:")) {
        return Long.parseLong(line.replaceAll("[^0-9]", "")) * 1024;
      }
    }
    throw new IllegalStateException("no VmHWM in /proc/self/status");
  }
}
