import static java.util.concurrent.TimeUnit.MINUTES;

import io.fabric8.kubernetes.api.model.Pod;
import io.fabric8.kubernetes.api.model.PodBuilder;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.Watcher;
import io.fabric8.kubernetes.client.WatcherException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.LinkedBlockingQueue;

/** fabric8 reads the kubeconfig, watches a Pod from creation to deletion, and uploads files to it. */
public class Check {
  static void expect(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) throw new AssertionError("expected " + expected + ", got " + actual);
  }

  public static void main(String[] args) throws Exception {
    try (var client = new KubernetesClientBuilder().build()) {
      var pods = client.pods().inNamespace(System.getenv("NAMESPACE"));
      var actions = new LinkedBlockingQueue<String>();
      pods.watch(new Watcher<Pod>() {
        public void eventReceived(Action action, Pod pod) {
          if (action != Action.MODIFIED && action != Action.BOOKMARK) actions.add(action + " " + pod.getMetadata().getName());
        }

        public void onClose(WatcherException cause) {
          actions.add(cause.toString());
        }
      });

      var pod = pods.resource(new PodBuilder().withNewMetadata().withName("target").endMetadata()
          .withNewSpec().withTerminationGracePeriodSeconds(0L)
          .addNewVolume().withName("scratch").withNewEmptyDir().endEmptyDir().endVolume()
          .addNewContainer().withName("main").withImage("host").withCommand("sleep", "900")
          .addNewVolumeMount().withName("scratch").withMountPath("/scratch").endVolumeMount()
          .endContainer().endSpec().build());
      pod.create();
      expect("ADDED target", actions.poll(2, MINUTES));
      pod.waitUntilReady(2, MINUTES);
      try (var informer = pods.inform()) {
        expect(List.of(System.getenv("NAMESPACE") + "/target"), informer.getStore().listKeys());
      }

      for (int size : new int[] {100, 5_000_000}) {
        var bytes = new byte[size];
        new Random(size).nextBytes(bytes);
        var remote = pods.withName("target").file("/scratch/" + size);
        expect(true, remote.upload(Files.write(Path.of("upload"), bytes)));
        try (var download = remote.read()) {
          expect(true, Arrays.equals(bytes, download.readAllBytes()));
        }
      }
      expect(3, pod.writingOutput(System.out).exec("sh", "-c", "exit 3").exitCode().get(2, MINUTES));

      expect(1, pod.delete().size());
      expect("DELETED target", actions.poll(2, MINUTES));
    }
  }
}
