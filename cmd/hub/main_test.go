package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/cmd/internal/uplinkcli"
	"petiole/internal/config"
	"petiole/internal/testkit/apptest"
	"petiole/node/uplink"

	hubedges "petiole/hub/fleet/tracker"
)

func TestMain(m *testing.M) {
	apptest.RunMoreAtOnce()
	// The test binary acts as hub, as an edge with only the join command, or as a client, depending
	// on the name by which a script runs it.
	testscript.Main(m, map[string]func(){
		"hub": main,
		"edge": func() {
			cli.Main(cli.Program{Server: uplink.Edge(), Complete: uplinkcli.AddJoinedHub, Commands: func(root *cobra.Command, f *cli.Flags) {
				root.AddCommand(uplinkcli.JoinCommand(f), uplinkcli.AllowCommand(f), cli.SourcesCommand(f, 0), uplinkcli.PlanCommand(f, config.Edge))
			}})
		},
		"client": client,
		"sign":   sign,
	})
}

func TestScripts(t *testing.T) {
	t.Parallel()
	apptest.Run(t, "testdata/script")
}

// client is the command
//
//	client URL stream NAME SUBJECT     make a stream
//	client URL mirror NAME ORIGIN      make a mirror
//	client URL publish SUBJECT DATA... publish messages, each acknowledged
//	client URL insist SUBJECT DATA...  likewise, repeating each until a leader takes it
//	client URL replicas NAME NUMBER    scale a stream
//	client URL await NAME DATA...      wait until the stream holds exactly these messages
//	client URL last NAME               print subject and headers of the stream's last message
//	client URL key PATTERN TEXT        wait until a key of the hub's bucket has the text
//	client URL serve SUBJECT TEXT      answer one request with the text and the subject
//	client URL request SUBJECT         print the answer to a request
func client() {
	err := fmt.Errorf("client: wrong arguments %q", os.Args[1:])
	if len(os.Args) > 3 {
		err = clientDo(os.Args[1], os.Args[2], os.Args[3], os.Args[4:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func clientDo(url, verb, name string, args []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	nc, err := nats.Connect(url, nats.Timeout(time.Minute))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	switch verb {
	case "serve":
		sub, err := nc.SubscribeSync(name)
		if err != nil {
			return err
		}
		m, err := sub.NextMsgWithContext(ctx)
		if err != nil {
			return err
		}
		return errors.Join(m.Respond([]byte(args[0]+" "+m.Subject)), nc.FlushWithContext(ctx))
	case "request":
		m, err := nc.RequestWithContext(ctx, name, nil)
		if err == nil {
			fmt.Println(string(m.Data))
		}
		return err
	case "stream":
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: args})
		return err
	case "mirror":
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Mirror: &jetstream.StreamSource{Name: args[0]}})
		return err
	case "last":
		s, err := js.Stream(ctx, name)
		if err != nil {
			return err
		}
		m, err := s.GetMsg(ctx, s.CachedInfo().State.LastSeq)
		if err != nil {
			return err
		}
		fmt.Println(m.Subject, m.Header)
		return nil
	case "publish":
		for _, data := range args {
			if _, err := js.Publish(ctx, name, []byte(data)); err != nil {
				return err
			}
		}
		return nil
	case "insist":
		for _, data := range args {
			err = errors.Join(err, insist(ctx, func(ctx context.Context) error {
				_, err := js.Publish(ctx, name, []byte(data), jetstream.WithMsgID(data))
				return err
			}))
		}
		return err
	case "replicas":
		return insist(ctx, func(ctx context.Context) error {
			s, err := js.Stream(ctx, name)
			if err != nil {
				return err
			}
			cfg := s.CachedInfo().Config
			if cfg.Replicas, err = strconv.Atoi(args[0]); err == nil {
				_, err = js.UpdateStream(ctx, cfg)
			}
			return err
		})
	case "key":
		var kv jetstream.KeyValue
		err := insist(ctx, func(ctx context.Context) (err error) { // retry, because the bucket is created only when the first edge connects
			kv, err = js.KeyValue(ctx, hubedges.Bucket)
			return err
		})
		if err != nil {
			return err
		}
		w, err := kv.Watch(ctx, name)
		if err != nil {
			return err
		}
		defer func() { _ = w.Stop() }()
		for {
			select {
			case e := <-w.Updates():
				if e != nil && strings.Contains(string(e.Value()), args[0]) {
					return nil
				}
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	case "await":
		// Poll the stream. A consumer would avoid the polling, but creating one would change the
		// stream under test.
		return insist(ctx, func(ctx context.Context) error {
			got, err := messages(ctx, js, name)
			if err != nil || !slices.Equal(got, args) {
				return errors.Join(fmt.Errorf("stream %s holds %q, want %q", name, got, args), err)
			}
			return nil
		})
	}
	return fmt.Errorf("client: unknown verb %q", verb)
}

// insist repeats a request until it succeeds. A cluster may drop requests during an election.
func insist(ctx context.Context, request func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := request(attempt)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// messages returns what the stream holds.
func messages(ctx context.Context, js jetstream.JetStream, name string) ([]string, error) {
	s, err := js.Stream(ctx, name)
	if err != nil {
		return nil, err
	}
	var got []string
	for seq := s.CachedInfo().State.FirstSeq; seq <= s.CachedInfo().State.LastSeq && seq > 0; seq++ {
		m, err := s.GetMsg(ctx, seq)
		if errors.Is(err, jetstream.ErrMsgNotFound) && s.CachedInfo().Config.Mirror != nil { // a mirror has gaps where its filter excluded messages
			continue
		}
		if err != nil {
			return nil, err
		}
		got = append(got, string(m.Data))
	}
	return got, nil
}
