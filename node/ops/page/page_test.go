package page_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/testkit/sample"
	"petiole/node/ops/page"
)

// ask sends a request to the page. change, if not nil, modifies the request first.
func ask(h http.Handler, method, target, body string, change func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	r.Host = "127.0.0.1:8222"
	if change != nil {
		change(r)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

type told struct {
	Edges       []fleet.Edge
	Gone        []string
	Part, Alone bool
	Next, User  string
}

func read(t *testing.T, h http.Handler, since string) (d told) {
	t.Helper()
	w := ask(h, "GET", "/fleet.json?since="+since, "", nil)
	if err := json.Unmarshal(w.Body.Bytes(), &d); err != nil || w.Code != http.StatusOK {
		t.Fatalf("%d, %v: %.200s", w.Code, err, w.Body)
	}
	return d
}

// The page loads only its own files, and its Content-Security-Policy enforces that.
func TestFiles(t *testing.T) {
	h := page.New(page.Options{Report: func() (fleet.Report, bool) { return fleet.Report{}, false }})
	outside := regexp.MustCompile(`(?i)https?://|<script>|<style|\son\w+=|\sstyle=|innerHTML`)
	err := fs.WalkDir(os.DirFS("files"), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile("files/" + name)
		if err != nil {
			return err
		}
		if found := outside.FindAllString(strings.ReplaceAll(string(text), "http://www.w3.org/2000/svg", ""), -1); found != nil {
			t.Errorf("%s has %q", name, found)
		}
		path := "/" + strings.TrimSuffix(name, "index.html")
		w := ask(h, "GET", path, "", nil)
		if w.Code != http.StatusOK || !bytes.Equal(w.Body.Bytes(), text) || strings.HasPrefix(w.Header().Get("Content-Type"), "text/plain") {
			t.Errorf("%s: %d, %v, %d bytes", path, w.Code, w.Header(), w.Body.Len())
		}
		if policy := w.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s: policy %q", path, policy)
		}
		tag := w.Header().Get("ETag")
		if w := ask(h, "GET", path, "", func(r *http.Request) { r.Header.Set("If-None-Match", tag) }); w.Code != http.StatusNotModified {
			t.Errorf("%s with tag %s: %d", path, tag, w.Code)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if w := ask(h, "GET", "/varz", "", nil); w.Code != http.StatusNotFound {
		t.Errorf("a path that is not the page's: %d", w.Code)
	}
}

// After the first, complete response, a browser receives only the edges that have changed.
func TestChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		edges := []fleet.Edge{{Name: "a", ID: "A", Online: true}, {Name: "b", ID: "B", Online: true}, {Name: "c", ID: "C"}}
		h := page.New(page.Options{Report: func() (fleet.Report, bool) {
			r := fleet.Report{Time: time.Now(), Edges: slices.Clone(edges)}
			for i := range r.Edges {
				if r.Edges[i].Online {
					r.Edges[i].Seen = r.Time
				}
			}
			return r, true
		}})
		keys := func(d told) string {
			s := ""
			for _, e := range d.Edges {
				s += e.ID
			}
			return s + "-" + strings.Join(d.Gone, "")
		}
		first := read(t, h, "")
		if first.Part || keys(first) != "ABC-" {
			t.Errorf("at first: %+v", first)
		}
		next := func(since told, want string) told {
			t.Helper()
			time.Sleep(time.Second)
			d := read(t, h, since.Next)
			if !d.Part || keys(d) != want {
				t.Errorf("%+v, want %s", d, want)
			}
			return d
		}
		second := next(first, "-")
		edges[1].Exports = []fleet.Export{{Waiting: 7}}
		third := next(second, "B-")
		next(third, "-")
		edges = edges[1:]
		next(third, "-A")
		next(first, "B-A") // an old cursor still gets all changes
		edges = append(edges, fleet.Edge{Name: "a", ID: "A"})
		next(third, "A-")
		if d := read(t, h, "other-1"); d.Part || keys(d) != "BCA-" {
			t.Errorf("with the word of another server: %+v", d)
		}
	})
}

// Checks the size of the full document for 2,000 edges, and of an update with few changes.
func TestSize(t *testing.T) { synctest.Test(t, testSize) }

func testSize(t *testing.T) {
	f, now := sample.New("big"), sample.Start
	h := page.New(page.Options{Report: func() (fleet.Report, bool) { return f.Report(now) }})
	size := func(since string) (sent, whole int, next string) {
		w := ask(h, "GET", "/fleet.json?since="+since, "", func(r *http.Request) { r.Header.Set("Accept-Encoding", "gzip") })
		sent = w.Body.Len()
		z, err := gzip.NewReader(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(z)
		if err != nil {
			t.Fatal(err)
		}
		var d told
		if err := json.Unmarshal(text, &d); err != nil {
			t.Fatal(err)
		}
		return sent, len(text), d.Next
	}
	sent, whole, next := size("")
	t.Logf("all: %d bytes, %d compressed", whole, sent)
	if sent > 400_000 {
		t.Errorf("%d bytes for all edges", sent)
	}
	now = now.Add(2 * time.Second)
	time.Sleep(2 * time.Second)
	sent, whole, _ = size(next)
	t.Logf("changes: %d bytes, %d compressed", whole, sent)
	if sent > 10_000 {
		t.Errorf("%d bytes for the changes of two seconds", sent)
	}
}

// While the server starts or stops, it responds with the reason instead of data.
func TestUnready(t *testing.T) {
	h := page.New(page.Options{Login: &gate{}, Unready: func() error { return errors.New("it reads its store") }})
	for _, request := range []string{"GET /fleet.json", "GET /login", "POST /login"} {
		method, path, _ := strings.Cut(request, " ")
		if w := ask(h, method, path, right, nil); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "reads its store") {
			t.Errorf("%s: %d: %s", request, w.Code, w.Body)
		}
	}
}

// The names of commands, such as `hub status`, are rewritten in the page's static files just as
// they are in its data.
func TestRenamedFiles(t *testing.T) {
	h := page.New(page.Options{Rename: func(text []byte) []byte { return bytes.ReplaceAll(text, []byte("hub edges"), []byte("renamed")) }})
	for _, path := range []string{"/", "/server.js"} {
		if body := ask(h, "GET", path, "", nil).Body.String(); !strings.Contains(body, "renamed") {
			t.Errorf("%s names its commands as before", path)
		}
	}
}
