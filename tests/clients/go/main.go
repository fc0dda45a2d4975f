// Reads every table of a Delta Sharing profile with the Go connector, and prints one JSON line for each.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"

	sharing "github.com/magpierre/go_delta_sharing_client"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func readColumns(ctx context.Context, client sharing.SharingClient, url string) map[string][]any {
	table := must(client.ReadFileUrlToArrowTable(ctx, url))
	defer table.Release()
	columns := map[string][]any{}
	for i := range int(table.NumCols()) {
		column := table.Column(i)
		for _, chunk := range column.Data().Chunks() {
			for row := range chunk.Len() {
				columns[column.Name()] = append(columns[column.Name()], chunk.GetOneForMarshal(row))
			}
		}
	}
	return columns
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go-sharing PROFILE")
	}
	ctx := context.Background()
	client := must(sharing.NewSharingClient(os.Args[1]))
	tables, _, err := client.ListAllTables(ctx, 100, "")
	for _, table := range must(tables, err) {
		files := []map[string][]any{}
		for _, added := range must(client.ListFilesInTable(ctx, table)).AddFiles {
			files = append(files, readColumns(ctx, client, added.Url))
		}
		line := map[string]any{
			"name":    table.Name,
			"version": must(client.GetTableVersion(ctx, table)),
			"schema":  must(client.GetTableMetadata(ctx, table)).SchemaString,
			"files":   files,
		}
		must(os.Stdout.Write(append(must(json.Marshal(line)), '\n')))
	}
}
