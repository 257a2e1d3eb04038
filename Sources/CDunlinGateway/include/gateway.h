#pragma once

const char *_Nonnull dunlin_keepalived_sample(void);
