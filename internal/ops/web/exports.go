package web

import (
	"encoding/json"
	"net/http"

	"petiole/internal/fleet"
)

// exportProblem describes an edge that needs an operator's action.
type exportProblem struct {
	Type  string      `json:"type"`
	Edge  string      `json:"edge"`
	State fleet.State `json:"state"`
	Error string      `json:"error"`
}

// exports returns the health check of exports, for all edges or for the one named in the query. It
// is separate from /healthz, because restarting the server does not fix a network problem. If names
// is false, the response has only the overall status.
func (s *Server) exports(names bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !names && r.URL.Query().Get("edge") != "" {
			w.Header().Set("WWW-Authenticate", `Basic realm="petiole", charset="UTF-8"`)
			http.Error(w, "asking about one edge needs a login: send the page's user and password", http.StatusUnauthorized)
			return
		}
		s.checkExports(w, r, names)
	})
}

func (s *Server) checkExports(w http.ResponseWriter, r *http.Request, names bool) {
	if _, err := s.o.Documents(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	var report fleet.Report
	if s.o.Fleet != nil {
		report, _ = s.o.Fleet()
	}
	doc := struct {
		Status string          `json:"status"`
		Errors []exportProblem `json:"errors,omitempty"`
	}{Status: "ok"}
	name, code := r.URL.Query().Get("edge"), http.StatusOK
	known := name == ""
	for i := range report.Edges {
		e := &report.Edges[i]
		if name != "" && e.Name != name {
			continue
		}
		if known = true; e.Act {
			doc.Errors = append(doc.Errors, exportProblem{"EXPORT", e.Name, e.State, e.Advice})
		}
	}
	for _, stream := range report.Hub.Streams {
		if advice := report.DamageAdvice(&stream); advice != "" && name == "" {
			doc.Errors = append(doc.Errors, exportProblem{Type: "EXPORT", Error: advice})
		}
	}
	if s.o.LinkProblems != nil && (name == "" || name == report.Here) {
		for _, text := range s.o.LinkProblems() {
			doc.Errors = append(doc.Errors, exportProblem{Type: "EXPORT", Error: text})
		}
	}
	switch {
	case !known:
		doc.Status, code = "error", http.StatusNotFound
		doc.Errors = []exportProblem{{Type: "EXPORT", Edge: name, Error: "there is no edge of that name"}}
	case len(doc.Errors) > 0:
		doc.Status, code = "unavailable", http.StatusServiceUnavailable
	}
	if !names {
		doc.Errors = nil
	}
	body, err := json.Marshal(&doc)
	if err != nil { // not expected: the document holds only strings
		refuse(w, err)
		return
	}
	writeJSON(w, code, body)
}
