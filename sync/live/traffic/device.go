package traffic

// Device identifies an edge across its connections.
type Device struct{ Account, Key string }
