// Command serve shows the fleet page with sample fleets, each under its own path, for development
// and browser tests. It listens on loopback and prints its address.
//
//	go run ./test/browser/serve
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"html"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/testkit/sample"
	"petiole/node/ops/admin"
	"petiole/node/ops/page"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	addr := "127.0.0.1:0"
	if len(os.Args) > 1 {
		addr = os.Args[1]
	}
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", addr)
	if err != nil {
		return err
	}
	fmt.Printf("http://%s/\n", l.Addr())
	srv := &http.Server{Handler: handler(), ReadHeaderTimeout: time.Minute}
	return srv.Serve(l)
}

func handler() http.Handler {
	mux := http.NewServeMux()
	var skipped atomic.Int64 // total time by which the sample fleets' clock has been advanced, by requests such as POST /skip?for=5m
	// The clock starts with the first report, so that report is the same however long the browser needs to start.
	began := sync.OnceValue(time.Now)
	now := func() time.Time { return sample.Start.Add(time.Since(began()) + time.Duration(skipped.Load())) }
	mux.HandleFunc("POST /skip", func(w http.ResponseWriter, r *http.Request) {
		d, err := time.ParseDuration(r.URL.Query().Get("for"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		skipped.Add(int64(d))
	})
	list := ""
	show := func(name string, f *sample.Fleet, o page.Options) {
		o.Report = func() (fleet.Report, bool) { return f.Report(now()) }
		if r, _ := f.Report(sample.Start); r.Here == "" {
			o.Inventory = f.Inventory
		}
		o.Commands = &page.Commands{
			On: func() bool { return o.Public }, Roles: map[string]admin.Role{admin.LogsCommand: admin.Viewer}, Run: commands(f),
		}
		mux.Handle("/"+name+"/", http.StripPrefix("/"+name, page.New(o)))
		list += fmt.Sprintf("<li><a href=%q>%s</a>\n", name+"/", html.EscapeString(name))
	}
	for _, name := range sample.Fleets {
		show(name, sample.New(name), page.Options{})
	}
	show("login", sample.New("usual"), page.Options{Login: keeper{}})
	show("staff", sample.New("rollout"), page.Options{Login: keeper{}, Public: true})
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, "<!doctype html><title>Fleets</title><ul>%s</ul>", list)
	})
	return mux
}

func commands(f *sample.Fleet) admin.Command {
	return func(_ context.Context, name string, request []byte) (any, error) {
		if name != completeness.ReportCommand {
			return warnings(request)
		}
		var req completeness.Request
		err := json.Unmarshal(request, &req)
		return f.Periods(req.Interval), err
	}
}

func warnings(request []byte) (any, error) {
	var req fleet.LogRequest
	err := json.Unmarshal(request, &req)
	r, _ := sample.New("rollout").Report(sample.Start)
	for _, e := range r.Edges {
		if e.ID == req.Edge {
			return sample.Warnings(e.Name), err
		}
	}
	return nil, fmt.Errorf("%q is no device key", req.Edge)
}

// keeper checks logins to the sample pages. It accepts one fixed password, or a signature by any
// key.
type keeper struct{}

func (keeper) Ways() page.Ways { return page.Ways{Password: true, File: true} }

func (keeper) Lists(string) bool { return false }

func (keeper) Admit(_ context.Context, c *page.Credentials) (*page.Visitor, error) {
	ok := c.User == "ada" && c.Password == "correct horse"
	if c.Signature != "" {
		ok = signed(c)
	}
	if !ok {
		return nil, page.RefusalError("That is not right.")
	}
	return &page.Visitor{Name: c.User + c.NKey, Recheck: func(context.Context) bool { return true }, Role: func() admin.Role { return admin.Viewer }}, nil
}
