import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Kafka's own admin client and consumer. Answers each line of standard input with a line of JSON. */
public class Tool {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "fetch.max.wait.ms", 20, "default.api.timeout.ms", 180_000);
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ");
            Object result = words[0].equals("read") ? read(config, words[1]) : administer(config, words);
            System.out.writeBytes(new ObjectMapper().writeValueAsBytes(result));
            System.out.println();
        }
    }

    static Object administer(Map<String, Object> config, String[] words) throws Exception {
        String name = words[1];
        try (var admin = Admin.create(config)) {
            return (switch (words[0]) {
                case "create" -> admin.createTopics(List.of(new NewTopic(name, Integer.parseInt(words[2]), Short.parseShort(words[3])))).all();
                case "set" -> admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, name),
                        List.of(new AlterConfigOp(new ConfigEntry(words[2], words[3]), AlterConfigOp.OpType.SET)))).all();
                case "allow" -> admin.createAcls(List.of(new AclBinding(new ResourcePattern(ResourceType.TOPIC, name, PatternType.LITERAL),
                        new AccessControlEntry("User:" + words[2], "*", AclOperation.WRITE, AclPermissionType.ALLOW)))).all();
                case "quota" -> admin.alterClientQuotas(List.of(new ClientQuotaAlteration(new ClientQuotaEntity(Map.of("user", name)),
                        List.of(new ClientQuotaAlteration.Op("producer_byte_rate", Double.valueOf(words[2])))))).all();
                default -> throw new IllegalArgumentException(words[0]);
            }).get();
        }
    }

    static List<Object> read(Map<String, Object> config, String topic) {
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partitions = consumer.partitionsFor(topic).stream().map(one -> new TopicPartition(topic, one.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            var messages = new ArrayList<Object>();
            while (partitions.stream().anyMatch(one -> consumer.position(one) < ends.get(one))) {
                consumer.poll(Duration.ofMillis(100)).forEach(one -> messages.add(List.of(one.partition(), one.key(), one.value())));
            }
            return messages;
        }
    }
}
