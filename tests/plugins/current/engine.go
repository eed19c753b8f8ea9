package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
)

type engine struct {
	*framework.Backend
	uuid       string
	setupWrite error
}

// route serves all operations at a pattern, whose only parameter is `name`.
func route(pattern string, serve framework.OperationFunc) *framework.Path {
	path := &framework.Path{
		Pattern:             pattern,
		HelpSynopsis:        "A path for tests.",
		TakesArbitraryInput: true,
		Fields:              map[string]*framework.FieldSchema{"name": {Type: framework.TypeString}},
		Operations:          map[logical.Operation]framework.OperationHandler{},
	}
	for _, operation := range []logical.Operation{"read", "update", "patch", "delete", "list"} {
		path.Operations[operation] = &framework.PathOperation{Callback: serve}
	}
	return path
}

func newEngine(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	e := &engine{uuid: config.BackendUUID}
	records := route("records/(?P<name>.*)", e.record)
	records.Operations["create"] = records.Operations["update"]
	records.ExistenceCheck = func(ctx context.Context, request *logical.Request, _ *framework.FieldData) (bool, error) {
		entry, err := request.Storage.Get(ctx, request.Path)
		return entry != nil, err
	}
	e.Backend = &framework.Backend{
		BackendType:    logical.TypeLogical,
		RunningVersion: os.Getenv("VERSION"),
		PathsSpecial:   &logical.Paths{Root: []string{"echo/root*"}, Unauthenticated: strings.Fields("echo/open/+ " + os.Getenv("OPEN"))},
		Secrets:        []*framework.Secret{{Type: "ticket", Renew: e.renew, Revoke: e.revoke}},
		Paths: []*framework.Path{
			records,
			route("echo/.*", e.echo),
			route("answer/(?P<name>.+)", e.answer),
			route("ticket/(?P<name>.+)", e.issue),
			route("probe", e.probe),
		},
	}
	e.setupWrite = config.StorageView.Put(ctx, &logical.StorageEntry{Key: "setup", Value: []byte("1")})
	return e, e.Setup(ctx, config)
}

func (e *engine) record(ctx context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	switch request.Operation {
	case logical.ListOperation:
		keys, err := request.Storage.List(ctx, request.Path)
		return logical.ListResponse(keys), err
	case logical.DeleteOperation:
		return nil, request.Storage.Delete(ctx, request.Path)
	case logical.ReadOperation:
		entry, err := request.Storage.Get(ctx, request.Path)
		if entry == nil {
			return nil, err
		}
		response := &logical.Response{}
		return response, entry.DecodeJSON(&response.Data)
	}
	entry, err := logical.StorageEntryJSON(request.Path, fields{"by": request.Operation, "value": request.Data})
	if err != nil {
		return nil, err
	}
	return nil, request.Storage.Put(ctx, entry)
}

func (e *engine) echo(ctx context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	data := fields{
		"operation": request.Operation, "path": request.Path, "data": request.Data, "display_name": request.DisplayName,
		"mount": request.MountPoint, "type": request.MountType, "address": request.Connection.RemoteAddr,
		"header": request.Headers["X-Team-Name"], "ttl": e.System().DefaultLeaseTTL().String(), "max_ttl": e.System().MaxLeaseTTL().String(),
	}
	if request.EntityID != "" {
		entity, err := e.System().EntityInfo(request.EntityID)
		groups, groupErr := e.System().GroupsForEntity(request.EntityID)
		if err := errors.Join(err, groupErr); err != nil {
			return nil, err
		}
		data["alias"] = fields{"name": entity.Aliases[0].Name, "type": entity.Aliases[0].MountType, "metadata": entity.Aliases[0].Metadata}
		for _, group := range groups {
			data["group "+group.Name] = true
		}
	}
	return &logical.Response{Data: data}, nil
}

func (e *engine) answer(ctx context.Context, request *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	switch data.Get("name") {
	case "refusal":
		return logical.ErrorResponse("not today"), nil
	case "denial":
		return nil, logical.ErrPermissionDenied
	case "failure":
		return nil, errors.New("the service is down")
	case "status":
		return nil, logical.CodedError(409, "it is taken")
	case "warning":
		return &logical.Response{Warnings: []string{"take care"}}, nil
	case "raw":
		return &logical.Response{Data: fields{logical.HTTPStatusCode: 201, logical.HTTPContentType: "text/plain", logical.HTTPRawBody: []byte("plain")}}, nil
	case "password":
		password, err := e.System().GeneratePasswordFromPolicy(ctx, "only-a")
		return &logical.Response{Data: fields{"password": password}}, err
	case "crash":
		_ = report("crash", nil)
		os.Exit(3)
	}
	return nil, nil
}

// issue lets the test hold the request before it writes, and reports what became of the write.
func (e *engine) issue(ctx context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	if err := report("issue", fields{"path": request.Path}); err != nil {
		return nil, err
	}
	err := request.Storage.Put(context.Background(), &logical.StorageEntry{Key: "records/" + request.Path, Value: []byte("{}")})
	if err != nil {
		return nil, err
	}
	response := e.Secret("ticket").Response(fields{"ticket": request.Path}, fields{"renewals": 0})
	response.Secret.TTL, response.Secret.MaxTTL = time.Hour, 3*time.Hour
	return response, nil
}

func (e *engine) renew(_ context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	request.Secret.InternalData["renewals"] = request.Secret.InternalData["renewals"].(float64) + 1
	request.Secret.TTL, request.Secret.MaxTTL = time.Hour, 3*time.Hour
	return &logical.Response{Secret: request.Secret, Data: request.Data}, nil
}

func (e *engine) revoke(ctx context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	if err := report("revoke", fields{"path": request.Path, "data": request.Data, "renewals": request.Secret.InternalData["renewals"]}); err != nil {
		return nil, err
	}
	return nil, request.Storage.Delete(ctx, "records/"+request.Path)
}

// probe says what this process can reach of its server.
func (e *engine) probe(_ context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	reached := []string{}
	server := os.Getppid()
	paths := fields{"environment": fmt.Sprintf("/proc/%d/environ", server), "memory": fmt.Sprintf("/proc/%d/mem", server)}
	for name, path := range request.Data {
		paths[name] = path
	}
	for name, path := range paths {
		if file, err := os.Open(path.(string)); err == nil {
			reached = append(reached, name)
			_ = file.Close()
		}
	}
	if os.Getenv("SEAL_CREDENTIAL") != "" {
		reached = append(reached, "variable")
	}
	if syscall.Kill(server, 0) == nil {
		reached = append(reached, "signal")
	}
	return &logical.Response{Data: fields{"reached": reached, "pid": os.Getpid(), "uuid": e.uuid, "setup_write": fmt.Sprint(e.setupWrite)}}, nil
}
