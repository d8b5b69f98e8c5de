package web

import (
	"encoding/json"
	"net/http"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

// guarded returns a check that names problems only after the page's login.
func (s *Server) guarded(check func(names bool) http.Handler) http.Handler {
	if s.o.Guard == nil {
		return check(true)
	}
	return s.o.Guard(check(true), check(false))
}

// all returns the health check that fails exactly when `status --check` does.
func (s *Server) all(names bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if _, err := s.o.Documents(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		doc := struct {
			Status     string      `json:"status"`
			Conditions health.List `json:"conditions,omitempty"`
		}{"ok", s.o.Conditions().Failing().WithoutDetails()}
		code := http.StatusOK
		if len(doc.Conditions) > 0 {
			doc.Status, code = "unavailable", http.StatusServiceUnavailable
		}
		if !names {
			doc.Conditions = nil
		}
		writeCheck(w, code, &doc)
	})
}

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
			demandLogin(w, "asking about one edge needs a login: send the page's user and password")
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
		known = true
		ofLink := func(c health.Condition) bool {
			return c.OfLink() || c.Code == health.CopyFailing || c.Code == health.CopyMissed || c.Code == health.CopyRepeats
		}
		if list := e.Conditions.Failing().Filter(ofLink); len(list) > 0 {
			doc.Errors = append(doc.Errors, exportProblem{"EXPORT", e.Name, e.State, list[0].Text})
		}
	}
	for _, stream := range report.Hub.Streams {
		if stream.Advice != "" && name == "" {
			doc.Errors = append(doc.Errors, exportProblem{Type: "EXPORT", Error: stream.Advice})
		}
	}
	if s.o.LinkProblems != nil && (name == "" || name == report.Here) {
		for _, c := range s.o.LinkProblems().Failing() {
			doc.Errors = append(doc.Errors, exportProblem{Type: "EXPORT", Error: c.Text})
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
	writeCheck(w, code, &doc)
}

func writeCheck(w http.ResponseWriter, code int, doc any) {
	body, err := json.Marshal(doc)
	if err != nil {
		refuse(w, err)
		return
	}
	writeJSON(w, code, body)
}
