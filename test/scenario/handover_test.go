package scenario_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
	"petiole/test/scenario"
)

// jobShop is the shop leeds, which imports its part of the stream JOBS, and the bucket PRICES.
type jobShop struct {
	*scenario.Site
	hubs   []*scenario.Machine
	edge   *scenario.Machine // the present computer
	office jetstream.JetStream
	spares int
	name   string // of the till's consumer
}

var (
	jobsConfig = jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.*"}}
	jobsImport = plan.Import{Stream: "JOBS", Filter: "jobs.leeds"}
)

// runJobShop starts with a till that has run the jobs a and b, which have the sequences 2 and 4.
func runJobShop(t *testing.T, nodes []string, script func(*jobShop)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		j := &jobShop{Site: s, hubs: s.Hubs("", nodes...), edge: s.Edge("", "shop"), name: "till"}
		j.office = j.connect(j.hubs[0])
		_, err := j.office.CreateStream(context.Background(), jobsConfig)
		s.Must("create the stream", err)
		prices, err := j.office.CreateKeyValue(context.Background(), jetstream.KeyValueConfig{Bucket: "PRICES"})
		s.Must("create the bucket", err)
		_, err = prices.PutString(context.Background(), "tea", "2.00")
		s.Must("put", err)
		imports := []plan.Import{jobsImport, {Stream: "KV_PRICES"}}
		token, err := j.hubs[0].Invite("leeds", registry.Rights{Imports: imports})
		s.Must("invite", err)
		s.Must("join", j.edge.Join(token))
		j.publish("a", "b")
		j.wantRun(j.edge, "JOBS", "a b")
		j.wantRun(j.edge, "KV_PRICES", "2.00")
		time.Sleep(2 * time.Minute)
		script(j)
	})
}

func (j *jobShop) connect(m *scenario.Machine) jetstream.JetStream {
	js, err := jetstream.New(j.Connect(m))
	j.Must("connect", err)
	return js
}

// publish publishes each job for another shop, and then for leeds.
func (j *jobShop) publish(jobs ...string) {
	for _, job := range jobs {
		for _, subject := range []string{"jobs.york", "jobs.leeds"} {
			_, err := j.office.Publish(context.Background(), subject, []byte(job))
			j.Must("publish", err)
		}
	}
	time.Sleep(5 * time.Second)
}

// till creates the till's consumer, as its program does at each start.
func (j *jobShop) till(m *scenario.Machine, stream string) jetstream.Consumer {
	c, err := j.connect(m).CreateOrUpdateConsumer(context.Background(), stream, jetstream.ConsumerConfig{Durable: j.name})
	j.Must("create the consumer", err)
	return c
}

// source copies the jobs from start on into the work queue QUEUE.
func (j *jobShop) source(start uint64) {
	queue := jetstream.StreamConfig{Name: "QUEUE", Retention: jetstream.WorkQueuePolicy, Sources: []*jetstream.StreamSource{{Name: "JOBS", OptStartSeq: start}}}
	_, err := j.connect(j.edge).CreateStream(context.Background(), queue)
	j.Must("create the source", err)
}

// wantRun lets the till run all that waits.
func (j *jobShop) wantRun(m *scenario.Machine, stream, want string) {
	j.T.Helper()
	batch, err := j.till(m, stream).FetchNoWait(100)
	j.Must("fetch", err)
	var ran []string
	for job := range batch.Messages() {
		ran = append(ran, string(job.Data()))
		j.Must("acknowledge", job.DoubleAck(context.Background()))
	}
	if strings.Join(ran, " ") != want {
		j.T.Fatalf("the till has run %q, want %q", ran, want)
	}
}

// replace lets a new computer join, and returns the old one.
func (j *jobShop) replace(collect bool) (old *scenario.Machine) {
	token, err := j.hubs[0].Replace("leeds")
	j.Must("replace", err)
	if collect {
		j.collect(false)
	}
	j.spares++
	old, j.edge = j.edge, j.Edge("", fmt.Sprint("spare", j.spares))
	j.Must("join", j.edge.Join(token))
	time.Sleep(2 * time.Minute)
	return old
}

func (j *jobShop) collect(end bool) {
	j.Must("collect", j.hubs[0].Do(upkeep.CollectCommand, registry.CollectRequest{Edge: "leeds", End: end}, &registry.Collected{}))
}

func (j *jobShop) removeAndImport() {
	for _, remove := range []bool{true, false} {
		j.Must("set", j.hubs[0].Set("leeds", registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Imports: []plan.Import{jobsImport}}}, Remove: remove}))
		j.wantRepeats("")
	}
}

// resume moves the till's consumer to the sequence that the hub names.
func (j *jobShop) resume(want uint64) {
	j.T.Helper()
	r, err := j.hubs[0].Edges()
	j.Must("edges", err)
	var next []uint64
	for _, e := range r.Edges {
		for _, h := range e.Handovers {
			if e.Name == "leeds" && h.Finished > 0 {
				next = append(next, h.Finished+1)
			}
		}
	}
	if !slices.Equal(next, []uint64{want}) {
		j.T.Fatalf("the hub says to continue at %v, want %d", next, want)
	}
	j.till(j.edge, "JOBS")
	_, err = j.Connect(j.edge).Request("$JS.API.CONSUMER.RESET.JOBS."+j.name, fmt.Appendf(nil, `{"seq":%d}`, want), nats.DefaultTimeout)
	j.Must("reset", err)
}

// wantRepeats checks the alarm for these sequences, and ends it. "" stands for no alarm.
func (j *jobShop) wantRepeats(sequences string) {
	j.T.Helper()
	time.Sleep(2 * time.Minute)
	var texts []string
	for _, node := range j.hubs {
		st, err := node.Status()
		j.Must("status", err)
		for _, c := range st.Troubles() {
			if texts = append(texts, c.Text); c.Code != health.ImportRepeats || sequences == "" || !strings.Contains(c.Text, "JOBS") || !strings.Contains(c.Text, sequences) {
				j.T.Fatalf("%s reports %v, want repeats of %q", node.Name, c, sequences)
			}
		}
		j.Must("ack", node.Ack(""))
	}
	if sequences != "" && len(texts) == 0 {
		j.T.Fatalf("no node reports the repeats of %s", sequences)
	}
	wantAlarms(j.Site, "", j.hubs...)
}

func (j *jobShop) restartHubs() {
	for _, node := range j.hubs {
		node.Stop()
		node.Start()
		time.Sleep(time.Minute)
	}
}

func TestJobsAcrossASwap(t *testing.T) {
	for name, script := range map[string]func(*jobShop){
		"the till continues, once": func(j *jobShop) {
			j.edge.PowerCut()
			j.publish("c")
			j.restartHubs()
			j.replace(false)
			j.edge.PowerCut()
			j.edge.Start()
			j.wantRun(j.edge, "JOBS", "c")
			j.wantRun(j.edge, "JOBS", "")
			j.wantRun(j.edge, "KV_PRICES", "2.00")
			st, err := j.edge.Status()
			j.Must("status", err)
			if got := st.Imports[0].Floors; len(got) != 1 || got[0].Consumer != "till" || got[0].Seq != 4 {
				j.T.Errorf("the status names the floors %v", got)
			}
			j.wantRepeats("")
			j.Must("delete", j.connect(j.edge).DeleteConsumer(context.Background(), "JOBS", "till"))
			j.wantRun(j.edge, "JOBS", "a b c")
			j.wantRepeats("2 to 4")
		},
		"a consumer with a start of its own keeps it": func(j *jobShop) {
			j.edge.Stop()
			j.replace(false)
			own := jetstream.ConsumerConfig{Durable: "till", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 4}
			c, err := j.connect(j.edge).CreateConsumer(context.Background(), "JOBS", own)
			j.Must("create the consumer", err)
			if n := c.CachedInfo().NumPending; n != 1 {
				j.T.Errorf("%d jobs are pending, want 1", n)
			}
		},
		"a consumer of another name repeats them": func(j *jobShop) {
			j.name = "other"
			j.edge.PowerCut()
			j.replace(false)
			j.wantRepeats("")
			j.restartHubs()
			j.wantRun(j.edge, "JOBS", "a b")
			j.wantRepeats("2 to 4")
			j.restartHubs()
			j.publish("c")
			j.wantRun(j.edge, "JOBS", "c")
		},
		"a source repeats them": func(j *jobShop) {
			j.edge.Stop()
			j.replace(false)
			j.source(0)
			j.wantRepeats("2 to 4")
		},
		"a source continues": func(j *jobShop) {
			j.edge.Stop()
			j.replace(false)
			j.source(5)
			j.publish("c")
			j.wantRun(j.edge, "QUEUE", "c")
		},
		"the last job before a failure is not reported yet": func(j *jobShop) {
			j.publish("c")
			for _, node := range j.hubs {
				j.Net.Cut(j.edge.Name, node.Name)
			}
			j.wantRun(j.edge, "JOBS", "c")
			j.edge.PowerCut()
			j.replace(false)
			j.wantRun(j.edge, "JOBS", "c")
			j.wantRepeats("6 to 6")
		},
		"a clean stop reports the last job": func(j *jobShop) {
			j.publish("c")
			j.wantRun(j.edge, "JOBS", "c")
			j.publish("d")
			j.edge.Stop()
			j.replace(false)
			j.wantRun(j.edge, "JOBS", "d")
		},
		"the till moves during a collection": func(j *jobShop) {
			old := j.replace(true)
			j.publish("c")
			j.wantRun(old, "JOBS", "c")
			j.publish("d")
			j.wantRepeats("")
			j.wantRun(j.edge, "JOBS", "d")
			j.wantRepeats("")
			old.PowerCut()
			j.collect(true)
		},
		"both computers have a till": func(j *jobShop) {
			old := j.replace(true)
			j.publish("c")
			j.wantRun(j.edge, "JOBS", "c")
			j.wantRepeats("")
			j.edge.Stop()
			j.edge.Start()
			j.wantRun(old, "JOBS", "c")
			j.wantRepeats("6 to 6")
		},
		"the operator stops the repeats": func(j *jobShop) {
			j.name = "other"
			j.edge.Stop()
			j.replace(false)
			_, err := j.till(j.edge, "JOBS").Next()
			j.Must("fetch", err)
			j.wantRepeats("2 to 2")
			j.resume(5)
		},
		"the new computer is replaced too": func(j *jobShop) {
			for range 2 {
				j.edge.Stop()
				j.replace(false)
			}
			j.publish("c")
			j.wantRun(j.edge, "JOBS", "c")
			j.edge.Stop()
			j.replace(false)
			j.wantRun(j.edge, "JOBS", "")
		},
		"the old computer returns": func(j *jobShop) {
			j.edge.Stop()
			old := j.replace(false)
			j.publish("c")
			j.wantRun(j.edge, "JOBS", "c")
			j.edge.Stop()
			token, err := j.hubs[0].Replace("leeds")
			j.Must("replace", err)
			old.Start()
			j.Must("join", old.Join(token))
			j.wantRepeats("")
			j.wantRun(old, "JOBS", "c")
			j.wantRepeats("6 to 6")
		},
		"a new consumer repeats them after a removal": func(j *jobShop) {
			j.removeAndImport()
			j.wantRun(j.edge, "JOBS", "a b")
			j.wantRepeats("2 to 4")
		},
		"the consumer continues after a removal": func(j *jobShop) {
			j.removeAndImport()
			j.resume(5)
			j.publish("c")
			j.wantRun(j.edge, "JOBS", "c")
		},
		"a new stream uses the sequences again": func(j *jobShop) {
			j.edge.PowerCut()
			time.Sleep(2 * time.Minute)
			j.Must("delete", j.office.DeleteStream(context.Background(), "JOBS"))
			_, err := j.office.CreateStream(context.Background(), jobsConfig)
			j.Must("create", err)
			j.publish("c", "d", "e")
			j.replace(false)
			j.wantRun(j.edge, "JOBS", "c d e")
		},
	} {
		hubs := [][]string{{"hub"}}
		if effort.Full() || name == "the till continues, once" {
			hubs = append(hubs, []string{"a", "b", "c"})
		}
		for _, nodes := range hubs {
			t.Run(fmt.Sprint(name, "/", len(nodes)), func(t *testing.T) {
				runJobShop(t, nodes, func(j *jobShop) {
					script(j)
					j.wantRepeats("")
				})
			})
		}
	}
}

func TestReplaceWarnsOfConsumers(t *testing.T) {
	runJobShop(t, []string{"hub"}, func(j *jobShop) {
		request, response := &planning.InviteRequest{Name: "leeds", Replace: true, Valid: time.Hour}, &planning.InviteResponse{}
		j.Must("replace", j.hubs[0].Do(request.Command(), request, response))
		if text := strings.Join(response.Warnings, "\n"); !strings.Contains(text, "the consumers of JOBS stay") || strings.Contains(text, "PRICES") {
			j.T.Errorf("the warnings are %q", response.Warnings)
		}
	})
}
