package org.apache.iceberg.rest;

import java.util.UUID;
import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.TableIdentifier;
import org.junit.jupiter.api.AfterEach;

/** The kit's tests, with locations in the warehouse instead of on the local disk. Each test has a folder of its own. */
class Kit {
  static String newFolder() {
    return "s3://" + System.getenv("CATALOG_WAREHOUSE") + "/" + UUID.randomUUID();
  }
}

class Tables extends RESTCompatibilityKitCatalogTests {
  private final String folder = Kit.newFolder();

  /** The kit itself drops only a fixed list of top-level namespaces. */
  @AfterEach
  void dropNamespaces() {
    catalog().listNamespaces().forEach(this::drop);
  }

  private void drop(Namespace namespace) {
    catalog().listNamespaces(namespace).forEach(this::drop);
    catalog().listViews(namespace).forEach(catalog()::dropView);
    catalog().listTables(namespace).forEach(table -> catalog().dropTable(table, false));
    catalog().dropNamespace(namespace);
  }

  @Override
  protected String baseTableLocation(TableIdentifier table) {
    return folder + "/" + table.namespace() + "/" + table.name();
  }

  @Override
  protected boolean supportsNestedNamespaces() {
    return true;
  }

  @Override
  protected boolean supportsNamesWithSlashes() {
    return true;
  }
}

class Views extends RESTCompatibilityKitViewCatalogTests {
  private final String folder = Kit.newFolder();

  @Override
  protected String viewLocation(String... path) {
    return path.length == 0 ? folder : folder + "/" + String.join("/", path);
  }
}
