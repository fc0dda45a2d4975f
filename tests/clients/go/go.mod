module lakeport/interop/go-sharing

go 1.27

require github.com/magpierre/go_delta_sharing_client v0.1.2
