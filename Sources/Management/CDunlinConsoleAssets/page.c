// The page of `DunlinConsole`, as a part of the program: a node is one file.

#include "page.h"

// Clang knows it in all versions of C, and warns that only C23 has it.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char index_html[] = {
#embed "web/index.html"
};
static const unsigned char icon_svg[] = {
#embed "web/icon.svg"
};
static const unsigned char chart_css[] = {
#embed "web/chart.css"
};
static const unsigned char frame_css[] = {
#embed "web/frame.css"
};
static const unsigned char log_css[] = {
#embed "web/log.css"
};
static const unsigned char overview_css[] = {
#embed "web/overview.css"
};
static const unsigned char style_css[] = {
#embed "web/style.css"
};
static const unsigned char table_css[] = {
#embed "web/table.css"
};
static const unsigned char tables_css[] = {
#embed "web/tables.css"
};
static const unsigned char topic_css[] = {
#embed "web/topic.css"
};
static const unsigned char topics_css[] = {
#embed "web/topics.css"
};
static const unsigned char ui_css[] = {
#embed "web/ui.css"
};
static const unsigned char access_js[] = {
#embed "web/access.js"
};
static const unsigned char alerts_js[] = {
#embed "web/alerts.js"
};
static const unsigned char api_js[] = {
#embed "web/api.js"
};
static const unsigned char app_js[] = {
#embed "web/app.js"
};
static const unsigned char bridges_js[] = {
#embed "web/bridges.js"
};
static const unsigned char stations_js[] = {
#embed "web/stations.js"
};
static const unsigned char chart_js[] = {
#embed "web/chart.js"
};
static const unsigned char client_js[] = {
#embed "web/client.js"
};
static const unsigned char clients_js[] = {
#embed "web/clients.js"
};
static const unsigned char cluster_js[] = {
#embed "web/cluster.js"
};
static const unsigned char dom_js[] = {
#embed "web/dom.js"
};
static const unsigned char connect_js[] = {
#embed "web/connect.js"
};
static const unsigned char failovers_js[] = {
#embed "web/failovers.js"
};
static const unsigned char editor_js[] = {
#embed "web/editor.js"
};
static const unsigned char feed_js[] = {
#embed "web/feed.js"
};
static const unsigned char find_js[] = {
#embed "web/find.js"
};
static const unsigned char format_js[] = {
#embed "web/format.js"
};
static const unsigned char freshness_js[] = {
#embed "web/freshness.js"
};
static const unsigned char history_js[] = {
#embed "web/history.js"
};
static const unsigned char json_js[] = {
#embed "web/json.js"
};
static const unsigned char listing_js[] = {
#embed "web/listing.js"
};
static const unsigned char log_js[] = {
#embed "web/log.js"
};
static const unsigned char mqtt_js[] = {
#embed "web/mqtt.js"
};
static const unsigned char node_js[] = {
#embed "web/node.js"
};
static const unsigned char overview_js[] = {
#embed "web/overview.js"
};
static const unsigned char payload_views_js[] = {
#embed "web/payload-views.js"
};
static const unsigned char payload_js[] = {
#embed "web/payload.js"
};
static const unsigned char protobuf_js[] = {
#embed "web/protobuf.js"
};
static const unsigned char protection_js[] = {
#embed "web/protection.js"
};
static const unsigned char publish_js[] = {
#embed "web/publish.js"
};
static const unsigned char queue_js[] = {
#embed "web/queue.js"
};
static const unsigned char retained_js[] = {
#embed "web/retained.js"
};
static const unsigned char sparkplug_js[] = {
#embed "web/sparkplug.js"
};
static const unsigned char status_js[] = {
#embed "web/status.js"
};
static const unsigned char subscriptions_js[] = {
#embed "web/subscriptions.js"
};
static const unsigned char table_js[] = {
#embed "web/table.js"
};
static const unsigned char topic_plots_js[] = {
#embed "web/topic-plots.js"
};
static const unsigned char topic_js[] = {
#embed "web/topic.js"
};
static const unsigned char topics_js[] = {
#embed "web/topics.js"
};
static const unsigned char tree_js[] = {
#embed "web/tree.js"
};
static const unsigned char treeview_js[] = {
#embed "web/treeview.js"
};
static const unsigned char ui_js[] = {
#embed "web/ui.js"
};
static const unsigned char words_js[] = {
#embed "web/words.js"
};

#define TEXT "; charset=utf-8"
#define FILE_OF(name, type, bytes) {name, type, bytes, sizeof bytes}

static const struct dunlin_page_file files[] = {
    FILE_OF("", "text/html" TEXT, index_html),
    FILE_OF("icon.svg", "image/svg+xml", icon_svg),
    FILE_OF("chart.css", "text/css" TEXT, chart_css),
    FILE_OF("frame.css", "text/css" TEXT, frame_css),
    FILE_OF("log.css", "text/css" TEXT, log_css),
    FILE_OF("overview.css", "text/css" TEXT, overview_css),
    FILE_OF("style.css", "text/css" TEXT, style_css),
    FILE_OF("table.css", "text/css" TEXT, table_css),
    FILE_OF("tables.css", "text/css" TEXT, tables_css),
    FILE_OF("topic.css", "text/css" TEXT, topic_css),
    FILE_OF("topics.css", "text/css" TEXT, topics_css),
    FILE_OF("ui.css", "text/css" TEXT, ui_css),
    FILE_OF("access.js", "text/javascript" TEXT, access_js),
    FILE_OF("alerts.js", "text/javascript" TEXT, alerts_js),
    FILE_OF("api.js", "text/javascript" TEXT, api_js),
    FILE_OF("app.js", "text/javascript" TEXT, app_js),
    FILE_OF("bridges.js", "text/javascript" TEXT, bridges_js),
    FILE_OF("stations.js", "text/javascript" TEXT, stations_js),
    FILE_OF("chart.js", "text/javascript" TEXT, chart_js),
    FILE_OF("client.js", "text/javascript" TEXT, client_js),
    FILE_OF("clients.js", "text/javascript" TEXT, clients_js),
    FILE_OF("cluster.js", "text/javascript" TEXT, cluster_js),
    FILE_OF("dom.js", "text/javascript" TEXT, dom_js),
    FILE_OF("connect.js", "text/javascript" TEXT, connect_js),
    FILE_OF("failovers.js", "text/javascript" TEXT, failovers_js),
    FILE_OF("editor.js", "text/javascript" TEXT, editor_js),
    FILE_OF("feed.js", "text/javascript" TEXT, feed_js),
    FILE_OF("find.js", "text/javascript" TEXT, find_js),
    FILE_OF("format.js", "text/javascript" TEXT, format_js),
    FILE_OF("freshness.js", "text/javascript" TEXT, freshness_js),
    FILE_OF("history.js", "text/javascript" TEXT, history_js),
    FILE_OF("json.js", "text/javascript" TEXT, json_js),
    FILE_OF("listing.js", "text/javascript" TEXT, listing_js),
    FILE_OF("log.js", "text/javascript" TEXT, log_js),
    FILE_OF("mqtt.js", "text/javascript" TEXT, mqtt_js),
    FILE_OF("node.js", "text/javascript" TEXT, node_js),
    FILE_OF("overview.js", "text/javascript" TEXT, overview_js),
    FILE_OF("payload-views.js", "text/javascript" TEXT, payload_views_js),
    FILE_OF("payload.js", "text/javascript" TEXT, payload_js),
    FILE_OF("protobuf.js", "text/javascript" TEXT, protobuf_js),
    FILE_OF("protection.js", "text/javascript" TEXT, protection_js),
    FILE_OF("publish.js", "text/javascript" TEXT, publish_js),
    FILE_OF("queue.js", "text/javascript" TEXT, queue_js),
    FILE_OF("retained.js", "text/javascript" TEXT, retained_js),
    FILE_OF("sparkplug.js", "text/javascript" TEXT, sparkplug_js),
    FILE_OF("status.js", "text/javascript" TEXT, status_js),
    FILE_OF("subscriptions.js", "text/javascript" TEXT, subscriptions_js),
    FILE_OF("table.js", "text/javascript" TEXT, table_js),
    FILE_OF("topic-plots.js", "text/javascript" TEXT, topic_plots_js),
    FILE_OF("topic.js", "text/javascript" TEXT, topic_js),
    FILE_OF("topics.js", "text/javascript" TEXT, topics_js),
    FILE_OF("tree.js", "text/javascript" TEXT, tree_js),
    FILE_OF("treeview.js", "text/javascript" TEXT, treeview_js),
    FILE_OF("ui.js", "text/javascript" TEXT, ui_js),
    FILE_OF("words.js", "text/javascript" TEXT, words_js),
};

const struct dunlin_page_file *dunlin_page_file(size_t index) {
  return index < sizeof files / sizeof files[0] ? &files[index] : NULL;
}
