package ingest

import "petiole/internal/jetstream/api"

// An edge removes what the hub has acknowledged. A stream that an operator has made may keep less than
// that promises. It may be meant so, and therefore gets a warning and no refusal.

// SafeReplicas is how many replicas survive the loss of a node.
const SafeReplicas = 3

// warnOfRisks logs how the export's stream may lose messages, once for each stream and risk.
func (t *target) warnOfRisks() {
	s, cfg, label := t.targets, t.stream.SharedConfig(), t.req.label()
	first := func(risk string) bool {
		_, warned := s.warned.LoadOrStore([2]string{label, risk}, true)
		return !warned
	}
	if cfg.Retention == api.InterestPolicy && t.stream.NumConsumers() == 0 && first("interest") {
		s.log.Warn("an edge fills a stream with interest retention and no consumer, so its messages are lost: add the consumer", "stream", label)
	}
	if cfg.Storage == api.MemoryStorage && cfg.Replicas <= 1 && first("memory") {
		s.log.Warn("an edge fills a memory stream, so a restart of the hub loses its messages: use a file stream, or set keep on the export", "stream", label)
	}
	if s.o.Cluster != nil && cfg.Replicas < SafeReplicas && s.o.Cluster.Nodes() >= SafeReplicas && first("replicas") {
		s.log.Warn("an edge fills a stream with fewer than three replicas, so it depends on a single node: raise its replicas, and check its placement", "stream", label, "replicas", cfg.Replicas)
	}
}
